//! `millrace schemas`: the schema registry from a shell. It asks the brokers, and needs no port of the registry.

mod adopt;

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use millrace_client::path_segment;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::output::Output;
use millrace_schemas::Code;
use serde_json::{Value, json};

pub(crate) use self::adopt::is_adopted;
use crate::text_file;

/// Work with the schema registry.
#[derive(Args, Debug)]
pub struct SchemasArgs {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// List the subjects, or the versions of one subject
    List(ListArgs),
    /// Print a schema
    Get(GetArgs),
    /// Register a schema as the next version of a subject, unless the subject already has that
    /// schema
    Register(SchemaArgs),
    /// Check whether a schema can be registered; exits with code 1 if not
    Check(SchemaArgs),
    /// Print or set the compatibility level of a subject, or the default level
    Level(LevelArgs),
    /// Delete a subject, or one of its versions
    Delete(DeleteArgs),
    /// Take over the topic _schemas of Confluent's registry or of Karapace
    Adopt(adopt::AdoptArgs),
}

#[derive(Args, Debug)]
struct ListArgs {
    /// List the versions of this subject
    subject: Option<String>,
    /// Also list soft-deleted subjects and versions
    #[arg(long)]
    deleted: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Args, Debug)]
struct GetArgs {
    /// The subject, such as orders-value
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// Print this version instead of the latest; --version N is an alias
    #[arg(long, value_name = "N", conflicts_with = "id")]
    schema_version: Option<u32>,
    /// The schema with this id or GUID
    #[arg(long)]
    id: Option<String>,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Args, Debug)]
struct SchemaArgs {
    /// The subject, such as orders-value
    subject: String,
    /// The file with the schema; - is standard input
    file: PathBuf,
    /// The schema's format [default: protobuf for *.proto, json for *.json, else avro]
    #[arg(long = "type", value_enum, ignore_case = true, value_name = "TYPE")]
    kind: Option<Kind>,
    /// A schema that this schema references, under its type name or import name; may be repeated
    #[arg(long, value_name = "NAME=SUBJECT[:VERSION]", value_parser = reference)]
    reference: Vec<Value>,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Kind {
    Avro,
    Protobuf,
    Json,
}

#[derive(Args, Debug)]
struct LevelArgs {
    /// The subject; omit it for the default level, which applies to subjects without their own
    /// level
    subject: Option<String>,
    /// NONE, BACKWARD, FORWARD or FULL; the last three may end in _TRANSITIVE
    #[arg(long, value_name = "LEVEL")]
    set: Option<String>,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Args, Debug)]
struct DeleteArgs {
    /// The subject
    subject: String,
    /// Delete only this version; --version N is an alias
    #[arg(long, value_name = "N")]
    schema_version: Option<u32>,
    /// Permanently delete what is already soft-deleted. Records with those schema ids cannot be
    /// decoded afterwards
    #[arg(long)]
    permanent: bool,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// Runs `millrace schemas`.
pub async fn run(args: SchemasArgs) -> Result<(), Failure> {
    let output = args.output;
    match args.verb {
        Verb::List(args) => list(args, output).await,
        Verb::Get(args) => get(args, output).await,
        Verb::Register(args) => register(args, output).await,
        Verb::Check(args) => check(args, output).await,
        Verb::Level(args) => level(args, output).await,
        Verb::Delete(args) => delete(args, output).await,
        Verb::Adopt(args) => Box::pin(adopt::run(args, output)).await,
    }
}

async fn list(args: ListArgs, output: Output) -> Result<(), Failure> {
    let path = match &args.subject {
        Some(subject) => format!("/subjects/{}/versions", segment(subject)?),
        None => "/subjects".to_owned(),
    };
    let list =
        call(&args.bootstrap, "GET", &format!("{path}?deleted={}", args.deleted), None).await?;
    output.json(&list);
    texts(&list).for_each(|line| output.line(line));
    Ok(())
}

async fn get(args: GetArgs, output: Output) -> Result<(), Failure> {
    let subject = args.subject.as_deref().map(segment).transpose()?.unwrap_or_default();
    let path = match (args.id, args.schema_version) {
        (Some(id), _) if id.parse::<i64>().is_ok() => {
            format!("/schemas/ids/{id}?subject={subject}&warn=true")
        }
        (Some(guid), _) => format!("/schemas/guids/{}?warn=true", path_segment(&guid)),
        (None, Some(number)) => {
            format!("/subjects/{subject}/versions/{number}?deleted=true&warn=true")
        }
        (None, None) => format!("/subjects/{subject}/versions/latest?warn=true"),
    };
    let version = call(&args.bootstrap, "GET", &path, None).await?;
    if let Some(found) = version["subject"].as_str().filter(|found| found.starts_with(":."))
        && args.subject.is_some_and(|asked| asked != found)
    {
        eprintln!("Note: this schema is from another context; its subject is {found}.");
    }
    output.print(text(&version["schema"]).trim_end(), &version);
    Ok(())
}

async fn register(args: SchemaArgs, output: Output) -> Result<(), Failure> {
    let path = format!("/subjects/{}/versions?warn=true", segment(&args.subject)?);
    let version = args.post(&path).await?;
    let line = format!(
        "The schema is version {} of {}, and has the id {}.",
        version["version"], args.subject, version["id"]
    );
    output.print(line, &version);
    Ok(())
}

async fn check(args: SchemaArgs, output: Output) -> Result<(), Failure> {
    let subject = &args.subject;
    let path =
        format!("/compatibility/subjects/{}/versions?verbose=true&warn=true", segment(subject)?);
    let verdict = args.post(&path).await?;
    if verdict["is_compatible"] == true {
        output.print(format!("The schema is compatible with {subject}."), &verdict);
        let versions = format!("/subjects/{}/versions?limit=1", segment(subject)?);
        let known = args.bootstrap.cluster("schemas")?.call_registry("GET", &versions, b"").await?;
        if known.status == 404 {
            eprintln!("Note: {subject} has no version yet, so any valid schema is compatible.");
        }
        return Ok(());
    }
    output.print(format!("The schema is not compatible with {subject}:"), &verdict);
    texts(&verdict["messages"]).for_each(|message| output.line(format!("  {message}")));
    let is_about_format = |message: String| {
        message.to_lowercase().contains("invalid schema") || message.contains("SCHEMA_TYPE_CHANGED")
    };
    if let Some(note) =
        args.format_note().filter(|_| texts(&verdict["messages"]).any(is_about_format))
    {
        eprintln!("{note}");
    }
    Err(Failure::silent(1))
}

async fn level(args: LevelArgs, output: Output) -> Result<(), Failure> {
    let subject = args.subject.as_deref().map(segment).transpose()?.unwrap_or_default();
    let path = format!("/config/{subject}?defaultToGlobal=true");
    if let Some(level) = args.set {
        call(&args.bootstrap, "PUT", &path, Some(json!({"compatibility": level}))).await?;
    }
    let config = call(&args.bootstrap, "GET", &path, None).await?;
    output.print(text(&config["compatibilityLevel"]), &config);
    Ok(())
}

async fn delete(args: DeleteArgs, output: Output) -> Result<(), Failure> {
    let version =
        args.schema_version.map(|number| format!("/versions/{number}")).unwrap_or_default();
    let path =
        format!("/subjects/{}{version}?permanent={}", segment(&args.subject)?, args.permanent);
    let deleted = call(&args.bootstrap, "DELETE", &path, None).await?;
    let deleted = if deleted.is_array() { deleted } else { json!([deleted]) };
    let numbers = Vec::from_iter(texts(&deleted)).join(", ");
    let rest = if args.permanent {
        " permanently."
    } else {
        ". The ids still work; --permanent removes them."
    };
    output.print(format!("Deleted version(s) {numbers} of {}{rest}", args.subject), &deleted);
    Ok(())
}

impl SchemaArgs {
    /// Sends the schema. If it is invalid, the failure says which format was assumed.
    async fn post(&self, path: &str) -> Result<Value, Failure> {
        ask(&self.bootstrap, "POST", path, Some(self.body()?)).await?.map_err(|error| {
            let message = text(&error["message"]);
            match self.format_note().filter(|_| error["error_code"] == Code::InvalidSchema as u16) {
                Some(note) => Failure::new(format!("{message}\n{note}")),
                None => Failure::new(message),
            }
        })
    }

    fn format(&self) -> Kind {
        let ending = self.file.extension().unwrap_or_default().to_ascii_lowercase();
        match (self.kind, ending.to_str()) {
            (Some(kind), _) => kind,
            (None, Some("proto")) => Kind::Protobuf,
            (None, Some("json")) => Kind::Json,
            (None, _) => Kind::Avro,
        }
    }

    /// Which format was assumed and why, unless `--type` has named it.
    fn format_note(&self) -> Option<String> {
        let (assumed, others) = match self.format() {
            Kind::Avro => ("Avro, which is the default", "--type json or --type protobuf"),
            Kind::Protobuf => {
                ("Protobuf, because the file ends with .proto", "--type avro or --type json")
            }
            Kind::Json => {
                ("JSON Schema, because the file ends with .json", "--type avro or --type protobuf")
            }
        };
        let note = format!("The schema was read as {assumed}. For another format, add {others}.");
        self.kind.is_none().then_some(note)
    }

    fn body(&self) -> Result<Value, Failure> {
        let kind = match self.format() {
            Kind::Avro => "AVRO",
            Kind::Protobuf => "PROTOBUF",
            Kind::Json => "JSON",
        };
        let schema = text_file::read(if self.file.as_os_str() == "-" {
            "/dev/stdin".as_ref()
        } else {
            &self.file
        })?;
        if schema.trim().is_empty() {
            return Err(Failure::new(format!(
                "{} is empty; specify a file with a schema",
                self.file.display()
            )));
        }
        Ok(json!({"schemaType": kind, "schema": schema, "references": self.reference}))
    }
}

/// Makes one call. A refusal becomes a failure with the registry's message.
async fn call(
    bootstrap: &Bootstrap,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> Result<Value, Failure> {
    ask(bootstrap, method, path, body).await?.map_err(|error| Failure::new(text(&error["message"])))
}

/// Makes one call. The inner error is the body of the registry's refusal.
async fn ask(
    bootstrap: &Bootstrap,
    method: &str,
    path: &str,
    body: Option<Value>,
) -> Result<Result<Value, Value>, Failure> {
    let body = body.map(|body| body.to_string()).unwrap_or_default();
    let answer = bootstrap.cluster("schemas")?.call_registry(method, path, body.as_bytes()).await?;
    let json: Value = serde_json::from_slice(&answer.body)
        .map_err(|why| Failure::new(format!("the registry's answer is not JSON: {why}")))?;
    if let Some(warning) = json["warning"].as_str() {
        eprintln!("Warning: {warning}");
    }
    Ok(if answer.status < 400 { Ok(json) } else { Err(json) })
}

/// An empty subject, as from a shell's unset variable, would make the path that of the whole registry.
fn segment(subject: &str) -> Result<String, Failure> {
    if subject.is_empty() {
        return Err(Failure::new("the subject is empty; specify one, such as orders-value"));
    }
    Ok(path_segment(subject))
}

/// Reads `NAME=SUBJECT[:VERSION]`. Without a version it means the latest.
fn reference(text: &str) -> Result<Value, &'static str> {
    let parts = text.split_once('=').filter(|(name, place)| !name.is_empty() && !place.is_empty());
    let (name, place) = parts.ok_or("expected NAME=SUBJECT or NAME=SUBJECT:VERSION")?;
    let numbered =
        place.rsplit_once(':').and_then(|(subject, number)| Some((subject, number.parse().ok()?)));
    let (subject, version): (&str, i32) = numbered.unwrap_or((place, -1));
    Ok(json!({"name": name, "subject": subject, "version": version}))
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn texts(list: &Value) -> impl Iterator<Item = String> {
    list.as_array().into_iter().flatten().map(text)
}
