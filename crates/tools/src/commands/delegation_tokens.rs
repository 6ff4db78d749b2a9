//! `millrace delegation-tokens`: as `kafka-delegation-tokens.sh`, with dates in UTC.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use clap::Args;
use millrace_client::ClusterClient;
use millrace_client::admin::tokens::DelegationToken;
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::Failure;
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::{Principal, Timestamp};
use serde_json::{Value, json};

use crate::admin::{exactly_one, exclude, join, parse_principals, thrown};

/// The header and the least width of each column.
const COLUMNS: [(&str, usize); 8] = [
    ("TOKENID", 15),
    ("HMAC", 30),
    ("OWNER", 15),
    ("REQUESTER", 15),
    ("RENEWERS", 25),
    ("ISSUEDATE", 15),
    ("EXPIRYDATE", 15),
    ("MAXDATE", 15),
];

/// Create, renew, expire or describe delegation tokens.
#[derive(Args, Debug)]
pub struct DelegationTokensArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Create a token
    #[arg(long)]
    create: bool,
    /// Renew the token with --hmac
    #[arg(long)]
    renew: bool,
    /// Expire the token with --hmac
    #[arg(long)]
    expire: bool,
    /// Print the tokens that --owner-principal owns or may renew
    #[arg(long)]
    describe: bool,
    /// The owner of the token [default for --create: this client]
    #[arg(long, value_name = "TYPE:NAME")]
    owner_principal: Vec<String>,
    /// A principal that may renew the new token
    #[arg(long, value_name = "TYPE:NAME")]
    renewer_principal: Vec<String>,
    /// How long the new token can be renewed; -1 for delegation.token.max.lifetime.ms
    #[arg(long, value_name = "MS")]
    max_life_time_period: Option<i64>,
    /// How long the renewed token is valid; -1 for delegation.token.expiry.time.ms
    #[arg(long, value_name = "MS")]
    renew_time_period: Option<i64>,
    /// The time until the token expires; -1 for now
    #[arg(long, value_name = "MS")]
    expiry_time_period: Option<i64>,
    /// The HMAC of the token
    #[arg(long, value_name = "BASE64")]
    hmac: Option<String>,
    #[command(flatten)]
    output: Output,
}

/// Runs `millrace delegation-tokens`.
pub async fn run(args: DelegationTokensArgs) -> Result<(), Failure> {
    check(&args)?;
    let cluster = args.bootstrap.cluster("delegation-tokens")?;
    match (args.create, args.describe) {
        (true, _) => create(&cluster, &args).await,
        (_, true) => describe(&cluster, &args).await,
        _ => change_expiry(&cluster, &args).await,
    }
}

fn check(args: &DelegationTokensArgs) -> Result<(), Failure> {
    exactly_one(
        &[args.create, args.renew, args.expire, args.describe],
        "Command must include exactly one action: --create, --renew, --expire or --describe",
    )?;
    args.bootstrap.command_config.as_ref().ok_or_else(|| Failure::missing("command-config"))?;
    let hmac = ("hmac", args.hmac.is_some());
    let owner = ("owner-principal", !args.owner_principal.is_empty());
    let renewer = ("renewer-principal", !args.renewer_principal.is_empty());
    let lifetime = ("max-life-time-period", args.max_life_time_period.is_some());
    let renewal = ("renew-time-period", args.renew_time_period.is_some());
    let expiry = ("expiry-time-period", args.expiry_time_period.is_some());
    exclude(("create", args.create), &[hmac, renewal, expiry])?;
    exclude(("renew", args.renew), &[renewer, lifetime, expiry, owner])?;
    exclude(("expire", args.expire), &[lifetime, renewal, owner])?;
    exclude(("describe", args.describe), &[renewal, lifetime, hmac, expiry])
}

async fn create(cluster: &ClusterClient, args: &DelegationTokensArgs) -> Result<(), Failure> {
    let lifetime_ms =
        args.max_life_time_period.ok_or_else(|| Failure::missing("max-life-time-period"))?;
    let renewers = parse_principals(&args.renewer_principal)?;
    args.output.line(format!(
        "Calling create token operation with renewers :{} , max-life-time-period :{lifetime_ms}",
        java::list(&renewers)
    ));
    let owners = parse_principals(&args.owner_principal)?;
    let token =
        cluster.create_token(owners.first(), &renewers, lifetime_ms).await.map_err(thrown)?;
    args.output.line(format!("Created delegation token with tokenId : {}\n", token.id));
    args.output.print(table(std::slice::from_ref(&token)), &document(&token));
    Ok(())
}

async fn describe(cluster: &ClusterClient, args: &DelegationTokensArgs) -> Result<(), Failure> {
    let owners = parse_principals(&args.owner_principal)?;
    let subject = if owners.is_empty() {
        "current user.".to_owned()
    } else {
        format!("owners: {}", java::list(&owners))
    };
    args.output.line(format!("Calling describe token operation for {subject}"));
    let tokens = cluster.describe_tokens(&owners).await.map_err(thrown)?;
    args.output.line(format!("Total number of tokens : {}", tokens.len()));
    args.output.print(table(&tokens), &tokens.iter().map(document).collect());
    Ok(())
}

async fn change_expiry(
    cluster: &ClusterClient,
    args: &DelegationTokensArgs,
) -> Result<(), Failure> {
    let hmac = args.hmac.as_ref().ok_or_else(|| Failure::missing("hmac"))?;
    let (verb, option, period_ms) = if args.renew {
        ("renew", "renew-time-period", args.renew_time_period)
    } else {
        ("expire", "expiry-time-period", args.expiry_time_period)
    };
    let period_ms = period_ms.ok_or_else(|| Failure::missing(option))?;
    args.output.line(format!(
        "Calling {verb} token operation with hmac :{hmac} , {verb}-time-period :{period_ms}"
    ));
    let hmac = STANDARD_NO_PAD.decode(hmac.trim_end_matches('='));
    let hmac = hmac.map_err(|error| Failure::new(format!("--hmac is not base64: {error}")))?;
    let expiry = if args.renew {
        cluster.renew_token(hmac, period_ms).await
    } else {
        cluster.expire_token(hmac, period_ms).await
    };
    let expiry = expiry.map_err(thrown)?;
    let text = format!("Completed {verb} operation. New expiry date : {}", date(expiry));
    args.output.print(text, &json!({"expiryTimestamp": expiry.get()}));
    Ok(())
}

fn table(tokens: &[DelegationToken]) -> String {
    let header = COLUMNS.map(|(name, _)| name.to_owned());
    let rows = tokens.iter().map(|token| {
        [
            token.id.clone(),
            STANDARD.encode(token.hmac.expose()),
            token.owner.to_string(),
            token.requester.to_string(),
            java::list(&token.renewers),
            date(token.issued),
            date(token.expires),
            date(token.max_expiry),
        ]
    });
    let padded = |row: [String; 8]| {
        join(row.iter().zip(COLUMNS).map(|(cell, (_, width))| format!("{cell:width$}")), " ")
    };
    join([header].into_iter().chain(rows).map(padded), "\n\n")
}

fn document(token: &DelegationToken) -> Value {
    json!({
        "tokenId": token.id,
        "hmac": STANDARD.encode(token.hmac.expose()),
        "owner": token.owner.as_str(),
        "requester": token.requester.as_str(),
        "renewers": Vec::from_iter(token.renewers.iter().map(Principal::as_str)),
        "issueTimestamp": token.issued.get(),
        "expiryTimestamp": token.expires.get(),
        "maxTimestamp": token.max_expiry.get(),
    })
}

/// A time in UTC, to the minute: `2030-01-31T12:00`.
fn date(time: Timestamp) -> String {
    let mut text = time.to_utc();
    text.truncate(text.len() - ":00Z".len());
    text
}
