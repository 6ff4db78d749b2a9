//! Safe calls of MIT's `libgssapi_krb5` (RFC 2744), which is opened at run time.
//!
//! Every call here is sound for the same reasons: the signatures are those of `gssapi.h` and
//! `krb5.h`; inputs outlive the call and are only read; an optional argument may be null; and each
//! output has one owner, which releases it once.

#![allow(unsafe_code, reason = "a C library can only be called through raw pointers")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::net::IpAddr;
use std::ptr::{null, null_mut};
use std::sync::LazyLock;

const FILE: &str = "libgssapi_krb5.so.2";

/// The mechanism Kerberos 5, and two types of names (RFC 1964).
const KERBEROS: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02";
const PRINCIPAL_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x02\x01";
const SERVICE_NAME: &[u8] = b"\x2a\x86\x48\x86\xf7\x12\x01\x02\x01\x04";

const COMPLETE: u32 = 0;
const CONTINUE_NEEDED: u32 = 1;
const NO_CREDENTIALS: u32 = 7 << 16;
const FAILURE: u32 = 13 << 16;
const MUTUAL_SEQUENCE_INTEGRITY: u32 = 2 | 8 | 32;
const GENERAL_STATUS: c_int = 1;
const MECHANISM_STATUS: c_int = 2;

/// Why a Kerberos login has failed, in one sentence without secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct GssError(pub String);

/// `gss_cred_usage_t`.
#[derive(Clone, Copy)]
#[repr(C)]
pub(super) enum Usage {
    Initiate = 1,
    Accept = 2,
}

/// The two parts of a server's principal.
pub(super) struct Server {
    pub service: String,
    pub host: String,
}

/// A count and a pointer: the shape of the library's buffers, identifiers and sets.
#[repr(C)]
struct Counted<N, T>(N, *const T);

type Buffer = Counted<usize, u8>;
type Oid = Counted<u32, u8>;
type Places = Counted<u32, [*const c_char; 2]>;
type Raw = *mut c_void;
/// An optional argument that is always null.
type Unused = *const c_void;

fn buffer(bytes: &[u8]) -> Buffer {
    Counted(bytes.len(), bytes.as_ptr())
}

fn oid(bytes: &'static [u8]) -> Oid {
    Counted(bytes.len() as u32, bytes.as_ptr())
}

macro_rules! functions {
    ($($name:ident($($argument:ty),*) $(-> $result:ty)?;)*) => {
        struct Library {
            $($name: unsafe extern "C" fn($($argument),*) $(-> $result)?,)*
            _open: libloading::Library,
        }

        fn open() -> Result<Library, libloading::Error> {
            // SAFETY: see the module. The functions are kept together with the open library.
            unsafe {
                let library = libloading::Library::new(FILE)?;
                Ok(Library { $($name: *library.get(stringify!($name))?,)* _open: library })
            }
        }
    };
}

functions! {
    gss_import_name(&mut u32, &Buffer, &Oid, &mut Raw) -> u32;
    gss_display_name(&mut u32, Raw, &mut Buffer, Unused) -> u32;
    gss_acquire_cred_from(&mut u32, Raw, u32, &Counted<usize, Oid>, Usage, Option<&Places>,
        &mut Raw, Unused, Unused) -> u32;
    gss_accept_sec_context(&mut u32, &mut Raw, Raw, &Buffer, Unused, &mut Raw, Unused, &mut Buffer,
        Unused, Unused, Unused) -> u32;
    gss_init_sec_context(&mut u32, Raw, &mut Raw, Raw, &Oid, u32, u32, Unused, &Buffer, Unused,
        &mut Buffer, Unused, Unused) -> u32;
    gss_wrap(&mut u32, Raw, c_int, u32, &Buffer, Unused, &mut Buffer) -> u32;
    gss_unwrap(&mut u32, Raw, &Buffer, &mut Buffer, Unused, Unused) -> u32;
    gss_display_status(&mut u32, u32, c_int, Unused, &mut u32, &mut Buffer) -> u32;
    gss_release_buffer(&mut u32, &mut Buffer) -> u32;
    gss_release_name(&mut u32, &mut Raw) -> u32;
    gss_release_cred(&mut u32, &mut Raw) -> u32;
    gss_delete_sec_context(&mut u32, &mut Raw, Unused) -> u32;
    krb5_init_context(&mut Raw) -> i32;
    krb5_get_default_realm(Raw, &mut *mut c_char) -> i32;
    krb5_free_default_realm(Raw, *mut c_char);
    krb5_free_context(Raw);
}

/// Has Kerberos read this krb5.conf. It sets `KRB5_CONFIG`, the only way to tell the library.
///
/// # Panics
/// If the process has a second thread, which might be reading the environment.
pub fn use_configuration(path: &str) {
    let threads = std::fs::read_dir("/proc/self/task").map_or(1, Iterator::count);
    assert_eq!(threads, 1, "krb5.conf is chosen before any thread starts");
    // SAFETY: there is no other thread.
    unsafe { std::env::set_var("KRB5_CONFIG", path) }
}

/// Fails if the library cannot be opened.
pub(super) fn require() -> Result<(), GssError> {
    Library::get().map(|_| ())
}

/// `default_realm` of krb5.conf; `None` without one, or without the library.
pub fn default_realm() -> Option<String> {
    let library = Library::get().ok()?;
    let mut context = null_mut();
    let mut name = null_mut();
    // SAFETY: see the module. An output is used only after its call has succeeded.
    unsafe {
        if (library.krb5_init_context)(&mut context) != 0 {
            return None;
        }
        let realm = ((library.krb5_get_default_realm)(context, &mut name) == 0).then(|| {
            let realm = CStr::from_ptr(name).to_string_lossy().into_owned();
            (library.krb5_free_default_realm)(context, name);
            realm
        });
        (library.krb5_free_context)(context);
        realm
    }
}

impl Library {
    fn get() -> Result<&'static Library, GssError> {
        static LIBRARY: LazyLock<Result<Library, libloading::Error>> = LazyLock::new(open);
        LIBRARY.as_ref().map_err(|error| {
            GssError(format!(
                "GSSAPI needs {FILE} ({error}): install libgssapi-krb5-2 or krb5-libs, and use a \
                 build of Millrace for glibc"
            ))
        })
    }

    /// Makes a call that takes the minor status and may fill a buffer. Returns the buffer's bytes if
    /// the major status is `expected`.
    fn call(
        &self,
        expected: u32,
        call: impl FnOnce(&mut u32, &mut Buffer) -> u32,
    ) -> Result<Vec<u8>, GssError> {
        let mut minor = 0;
        let (major, output) = self.with_output(|output| call(&mut minor, output));
        let (status, kind) = match major {
            _ if major == expected => return Ok(output),
            // These major statuses say little; the reason is in the minor status.
            FAILURE | CONTINUE_NEEDED | NO_CREDENTIALS if minor != 0 => (minor, MECHANISM_STATUS),
            _ => (major, GENERAL_STATUS),
        };
        // SAFETY: see the module.
        let (_, text) = self.with_output(|text| unsafe {
            (self.gss_display_status)(&mut 0, status, kind, null(), &mut 0, text)
        });
        Err(GssError(String::from_utf8_lossy(&text).replace(char::is_control, "?")))
    }

    fn with_output(&self, call: impl FnOnce(&mut Buffer) -> u32) -> (u32, Vec<u8>) {
        let mut output = Counted(0, null());
        let major = call(&mut output);
        if output.1.is_null() {
            return (major, Vec::new());
        }
        // SAFETY: the library has allocated so many bytes there.
        unsafe {
            let bytes = std::slice::from_raw_parts(output.1, output.0).to_vec();
            (self.gss_release_buffer)(&mut 0, &mut output);
            (major, bytes)
        }
    }
}

/// A principal's name inside the library, or null.
struct Name(&'static Library, Raw);

impl Name {
    fn new(
        library: &'static Library,
        kind: &'static [u8],
        text: Option<&str>,
    ) -> Result<Name, GssError> {
        let mut name = Name(library, null_mut());
        if let Some(text) = text.map(|text| buffer(text.as_bytes())) {
            // SAFETY: see the module.
            library.call(COMPLETE, |minor, _| unsafe {
                (library.gss_import_name)(minor, &text, &oid(kind), &mut name.1)
            })?;
        }
        Ok(name)
    }
}

impl Drop for Name {
    fn drop(&mut self) {
        // SAFETY: see the module. Null is ignored.
        unsafe { (self.0.gss_release_name)(&mut 0, &mut self.1) };
    }
}

/// The credentials and the security context of one login.
pub(super) struct Context {
    library: &'static Library,
    credentials: Raw,
    /// Null until the first token.
    raw: Raw,
}

// SAFETY: the library's objects belong to no thread, and every use of them takes `&mut self`.
unsafe impl Send for Context {}
unsafe impl Sync for Context {}

impl Context {
    /// Gets the credentials of `principal`. `places` are pairs such as `keytab` and a path.
    pub fn new<'a>(
        usage: Usage,
        principal: Option<&str>,
        places: impl Iterator<Item = (&'static CStr, &'a str)>,
    ) -> Result<Context, GssError> {
        let library = Library::get()?;
        let name = Name::new(library, PRINCIPAL_NAME, principal)?;
        let owned: Option<Vec<_>> =
            places.map(|(kind, place)| Some((kind, CString::new(place).ok()?))).collect();
        let owned = owned.ok_or_else(|| GssError("the path has a zero byte".into()))?;
        let pairs: Vec<_> = owned.iter().map(|(kind, at)| [kind.as_ptr(), at.as_ptr()]).collect();
        let places = (!pairs.is_empty()).then_some(Counted(pairs.len() as u32, pairs.as_ptr()));
        let mechanism = oid(KERBEROS);
        let mut context = Context { library, credentials: null_mut(), raw: null_mut() };
        // SAFETY: see the module.
        library.call(COMPLETE, |minor, _| unsafe {
            (library.gss_acquire_cred_from)(
                minor,
                name.1,
                u32::MAX,
                &Counted(1, &raw const mechanism),
                usage,
                places.as_ref(),
                &mut context.credentials,
                null(),
                null(),
            )
        })?;
        Ok(context)
    }

    /// Opens a ticket. Returns the client's principal, and this side's proof if the client wants one.
    pub fn accept(&mut self, ticket: &[u8]) -> Result<(String, Vec<u8>), GssError> {
        let library = self.library;
        let mut client = Name(library, null_mut());
        // SAFETY: see the module.
        let proof = library.call(COMPLETE, |minor, proof| unsafe {
            (library.gss_accept_sec_context)(
                minor,
                &mut self.raw,
                self.credentials,
                &buffer(ticket),
                null(),
                &mut client.1,
                null(),
                proof,
                null(),
                null(),
                null(),
            )
        });
        let proof =
            proof.map_err(|why| GssError(format!("the Kerberos ticket is refused: {why}")))?;
        // SAFETY: see the module.
        let name = library.call(COMPLETE, |minor, text| unsafe {
            (library.gss_display_name)(minor, client.1, text, null())
        })?;
        let name = String::from_utf8(name);
        Ok((name.map_err(|_| GssError("the client's principal is not UTF-8".into()))?, proof))
    }

    /// The first call returns a ticket for `server`. The second one checks the server's `proof`.
    pub fn initiate(&mut self, server: &Server, proof: &[u8]) -> Result<Vec<u8>, GssError> {
        let library = self.library;
        let Server { service, host } = server;
        // As in Kafka, only an address is looked up in DNS. Referrals find the empty realm.
        let name = match host.parse::<IpAddr>() {
            Ok(_) => Name::new(library, SERVICE_NAME, Some(&format!("{service}@{host}")))?,
            Err(_) => Name::new(library, PRINCIPAL_NAME, Some(&format!("{service}/{host}@")))?,
        };
        let expected = if self.raw.is_null() { CONTINUE_NEEDED } else { COMPLETE };
        // SAFETY: see the module.
        let token = library.call(expected, |minor, token| unsafe {
            (library.gss_init_sec_context)(
                minor,
                self.credentials,
                &mut self.raw,
                name.1,
                &oid(KERBEROS),
                MUTUAL_SEQUENCE_INTEGRITY,
                0,
                null(),
                &buffer(proof),
                null(),
                token,
                null(),
                null(),
            )
        });
        token.map_err(|why| {
            GssError(format!("the Kerberos login at {service}/{host} failed: {why}"))
        })
    }

    /// Signs a message for the peer.
    pub fn seal(&mut self, message: &[u8]) -> Result<Vec<u8>, GssError> {
        // SAFETY: see the module.
        self.library.call(COMPLETE, |minor, token| unsafe {
            (self.library.gss_wrap)(minor, self.raw, 0, 0, &buffer(message), null(), token)
        })
    }

    /// The message in a token that the peer has signed.
    pub fn open(&mut self, token: &[u8]) -> Result<Vec<u8>, GssError> {
        // The library may rotate a token's bytes in place.
        let mut copy = token.to_vec();
        let token = Counted(copy.len(), copy.as_mut_ptr().cast_const());
        // SAFETY: see the module.
        self.library.call(COMPLETE, |minor, message| unsafe {
            (self.library.gss_unwrap)(minor, self.raw, &token, message, null(), null())
        })
    }
}

impl Drop for Context {
    fn drop(&mut self) {
        // SAFETY: see the module. Null is ignored.
        unsafe {
            (self.library.gss_delete_sec_context)(&mut 0, &mut self.raw, null());
            (self.library.gss_release_cred)(&mut 0, &mut self.credentials);
        }
    }
}
