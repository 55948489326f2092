//! `cluster sso`: the provider of single sign-on, and the rules for its groups.

use super::rights_args::{Limits, RoleArg, changed_rights, rights};
use crate::{
    confirm,
    context::Context,
    documents::is_stdin,
    endpoint::{read_pem, read_secret},
    exit::Failure,
    output::{Details, printable},
    secret,
    time::parse_validity,
    views::token::purpose,
    wait,
};
use std::{path::PathBuf, time::Duration};
use waifud_api::{
    client::{Answer, ClientError},
    sso::{Sso, SsoChanged, SsoMap, SsoUpdate},
    token::widened,
};
use waifud_model::{expiry::Life, labels::Label};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Test the provider and set it; what is not given stays as it is
    #[command(before_help = "Examples:
  waifuctl cluster sso set --issuer https://id.example.org --client-id waifud --secret-file secret.txt
  waifuctl cluster sso set --url https://vms.example.org:7443
  waifuctl cluster sso set --dry-run")]
    Set(SetArgs),
    /// Show the provider, the redirect URIs for its client, and the rules
    #[command(before_help = "Examples:
  waifuctl cluster sso show")]
    Show,
    /// Give the people of a group rights, or change those that they have; what is not given stays as it is
    ///
    /// A person gets the rights of the first rule whose group they are in. Without one, they have no access. Sessions get the new
    /// rights of their rule at once.
    #[command(before_help = "Examples:
  waifuctl cluster sso map admins --role admin
  waifuctl cluster sso map web-team --role operator --scope team=web --max-memory 32G
  waifuctl cluster sso map web-team --max-vms 10          # only adds this limit
  waifuctl cluster sso map web-team --position 1          # only moves its rule")]
    // The limits need a scope, which the rule may have already. The cluster checks that.
    #[command(mut_args = |arg| arg.requires(clap::builder::Resettable::<clap::Id>::Reset))]
    Map {
        /// The group, exactly as the provider writes it
        group: String,
        /// What its people may do
        #[arg(long, value_enum, required_if_eq("replace", "true"))]
        role: Option<RoleArg>,
        /// Limit them to VMs with this label, as a token with a scope [default: all VMs]
        #[arg(long, value_name = "KEY=VALUE")]
        scope: Vec<Label>,
        #[command(flatten)]
        limits: Limits,
        /// The rule's place, from 1 [default: its present one, or the last]
        #[arg(long, value_name = "NUMBER")]
        position: Option<u32>,
        /// Drop the scope, --backups and the limits that are not given
        #[arg(long)]
        replace: bool,
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
    },
    /// Delete the rule for a group, and end its sessions and the tokens that its people have created
    #[command(before_help = "Examples:
  waifuctl cluster sso unmap web-team --dry-run
  waifuctl cluster sso unmap web-team")]
    Unmap {
        /// The group
        group: String,
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
    },
    /// Turn single sign-on off, end the sessions and tokens of its people, and forget the provider; the rules stay
    #[command(before_help = "Examples:
  waifuctl cluster sso unset")]
    Unset {
        /// Only show what would change
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct SetArgs {
    /// The provider's issuer URL; another one ends all sessions and tokens of people
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The id of the cluster's client at the provider
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// File with the client's secret, or - for stdin; an empty one for a public client
    #[arg(long, value_name = "FILE")]
    secret_file: Option<PathBuf>,
    /// The CA of the provider's certificate in PEM, or none [default: the CAs that the nodes trust]
    #[arg(long, value_name = "FILE")]
    provider_ca: Option<PathBuf>,
    /// Address at which people open the panel, or default; may be given several times [default: those of the nodes, and the
    /// floating address]
    #[arg(long, value_name = "https://NAME:7443", value_delimiter = ',')]
    url: Option<Vec<String>>,
    /// Scopes to ask for, or default [default: those of profile, email and groups that the provider offers]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    scopes: Option<Vec<String>>,
    /// The claim that has a person's groups [default: groups]
    #[arg(long, value_name = "NAME")]
    groups_claim: Option<String>,
    /// How long a session lasts, at most 30d [default: 12h]
    #[arg(long, value_name = "TIME", value_parser = parse_validity)]
    session: Option<Duration>,
    /// Only test the provider
    #[arg(long)]
    dry_run: bool,
}

impl SetArgs {
    fn update(self) -> Result<SsoUpdate, Failure> {
        let list = |words: Vec<String>| {
            words
                .iter()
                .flat_map(|text| text.split_whitespace())
                .filter(|word| *word != "default")
                .map(str::to_owned)
                .collect()
        };
        let secret = |file: PathBuf| if is_stdin(&file) { secret::from_stdin() } else { read_secret(&file) };
        let ca = |file: PathBuf| match file.to_str() {
            Some("none") => Ok(String::new()),
            _ => read_pem(&file).map(|pem| String::from_utf8_lossy(&pem).into_owned()),
        };
        Ok(SsoUpdate {
            issuer: self.issuer,
            client_id: self.client_id,
            client_secret: self.secret_file.map(secret).transpose()?,
            ca: self.provider_ca.map(ca).transpose()?,
            urls: self.url.map(list),
            scopes: self.scopes.map(list),
            groups_claim: self.groups_claim,
            session_seconds: self.session.map(|time| time.as_secs().try_into().unwrap_or(u32::MAX)),
        })
    }
}

pub(super) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    let client = &context.client;
    let (answer, dry_run, done, effect) = match command {
        Command::Show => {
            let sso = context.value(client.sso().await?);
            return show(context, &sso, &sso);
        }
        Command::Set(args) => {
            let dry_run = args.dry_run;
            let update = args.update()?;
            let answer = if update.issuer.is_some() {
                agreed(context, dry_run, async |dry_run| client.set_sso(&update, dry_run).await).await?
            } else {
                wait::accepted(client.set_sso(&update, dry_run)).await?
            };
            (answer, dry_run, "the provider has passed the test".to_owned(), "ended")
        }
        Command::Map { group, role, scope, limits, position, replace, dry_run } => {
            let rules = context.value(client.sso().await?).rules;
            let old = rules.into_iter().find(|rule| rule.group == group.trim()).map(|rule| rule.rights);
            let new = match (old.as_ref().filter(|_| !replace), role) {
                (Some(old), _) => changed_rights(old, role, scope, limits)?,
                (None, Some(role)) => rights(role, scope, limits)?,
                (None, None) => return Err(Failure::Usage(format!("there is no rule for {group} yet; give --role"))),
            };
            let wider = old.map(|old| widened(&old, &new)).unwrap_or_default().join(", ");
            if !wider.is_empty() && !dry_run {
                let question =
                    format!("{} has a rule already, and would be allowed more: {wider}. Change it?", printable(&group));
                confirm::agree(context, &question).await?;
            }
            let rule = SsoMap { rights: new, group, position };
            let answer = agreed(context, dry_run, async |dry_run| client.map_group(&rule, dry_run).await).await?;
            (answer, dry_run, format!("{} has the role {}", rule.group, rule.rights.role), "with new rights")
        }
        Command::Unmap { group, dry_run } => {
            let answer = agreed(context, dry_run, async |dry_run| client.unmap_group(&group, dry_run).await).await?;
            (answer, dry_run, format!("{group} has no rule"), "ended")
        }
        Command::Unset { dry_run } => {
            let answer = agreed(context, dry_run, async |dry_run| client.unset_sso(dry_run).await).await?;
            (answer, dry_run, "single sign-on is off".to_owned(), "ended")
        }
    };
    let changed = context.value(answer);
    let SsoChanged { sso, sessions, tokens, revoked, revoked_join_tokens, warnings } = &changed;
    let done = if *sessions == 0 { done } else { format!("{done}; sessions {effect}: {sessions}") };
    let revoked = revoked.len() + revoked_join_tokens.len();
    let done = if revoked == 0 { done } else { format!("{done}; tokens revoked: {revoked}") };
    if dry_run {
        context.hint(&format!("nothing is changed. Without --dry-run: {done}"));
    } else {
        context.progress.done(&done, "");
    }
    show(context, &changed, sso)?;
    warnings.iter().for_each(|warning| context.hint(&format!("warning: {}", printable(warning))));
    for token in tokens {
        let (id, role, purpose) = (token.id, token.role, printable(&purpose(token)));
        context.hint(&format!(
            "warning: a token stays valid as {role} ({purpose}); to end it: waifuctl token revoke {id}"
        ));
    }
    Ok(())
}

/// Makes a change. If it revokes tokens, they are listed first, and the user must agree. The argument of `change` is `dry_run`.
async fn agreed(
    context: &Context,
    dry_run: bool,
    change: impl AsyncFn(bool) -> Result<Answer<SsoChanged>, ClientError>,
) -> Result<Answer<SsoChanged>, Failure> {
    let plan = change(true).await?;
    let SsoChanged { revoked, revoked_join_tokens, .. } = &plan.value;
    super::revoke::announce(revoked, revoked_join_tokens);
    if dry_run {
        return Ok(plan);
    }
    if !revoked.is_empty() || !revoked_join_tokens.is_empty() {
        confirm::agree(context, "People have created these tokens with the rights that they lose. Revoke them?")
            .await?;
    }
    wait::accepted(change(false)).await
}

fn show(context: &Context, whole: &impl serde::Serialize, sso: &Sso) -> Result<(), Failure> {
    let details = match &sso.provider {
        None => Details::default().with("issuer", "none; single sign-on is off"),
        Some(provider) => Details::default()
            .with("issuer", &provider.issuer)
            .with(
                "client",
                format!("{}, {} a secret", provider.client_id, if provider.has_secret { "with" } else { "without" }),
            )
            .with_some("CA", provider.has_ca.then_some("its own"))
            .with_some("scopes", (!provider.scopes.is_empty()).then(|| provider.scopes.join(" ")))
            .with("groups claim", &provider.groups_claim)
            .with("session", Life::Seconds(provider.session_seconds)),
    };
    let rules = context.out.list_text(&sso.rules)?;
    context.out.page(whole, &sso.rules, |_| {
        let details = details.with_each("redirect URIs", &sso.redirect_uris).render();
        if sso.rules.is_empty() { details } else { format!("{details}\n{rules}") }
    })?;
    if sso.provider.is_some() && sso.rules.is_empty() {
        context.hint("Nobody has access yet. To give it: waifuctl cluster sso map GROUP --role admin");
    }
    Ok(())
}
