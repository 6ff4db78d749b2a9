//! Walks through ASN.1 in BER, which includes DER. Bouncy Castle leaves lengths open and cuts
//! strings into pieces.

use x509_parser::asn1_rs::{Any, FromBer};

/// The elements that stand in a row in `bytes`; `None` if one is malformed.
pub(super) fn elements(mut bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut found = Vec::new();
    while !bytes.is_empty() {
        let (rest, element) = Any::from_ber(bytes).ok()?;
        found.push(element);
        bytes = rest;
    }
    Some(found)
}

/// The first element in `bytes`.
pub(super) fn first(bytes: &[u8]) -> Option<Any<'_>> {
    Some(Any::from_ber(bytes).ok()?.1)
}

/// The fields of the sequence with which `bytes` begin.
pub(super) fn fields(bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    elements(first(bytes)?.data)
}

/// The content of an octet string, which may be in pieces.
pub(super) fn octets(string: &Any<'_>) -> Option<Vec<u8>> {
    if string.header.is_primitive() {
        return Some(string.data.to_vec());
    }
    let pieces = elements(string.data)?;
    let is_flat = pieces.iter().all(|piece| piece.header.is_primitive());
    is_flat.then(|| pieces.iter().flat_map(|piece| piece.data).copied().collect())
}

/// An object identifier in dotted form.
pub(super) fn oid(element: &Any<'_>) -> Option<String> {
    Some(element.as_oid().ok()?.to_id_string())
}
