//! `notify`: shows, sets and tests where alerts and messages about failed backups are sent.

use crate::{context::Context, documents::is_stdin, exit::Failure, secret, wait};
use std::path::Path;
use waifud_api::backup::{MailSettings, NotifySettings};

#[derive(Debug, clap::Subcommand)]
pub(crate) enum Command {
    /// Show who is notified; of URLs, only the host
    #[command(before_help = "Examples:
  waifuctl notify show")]
    Show,
    /// Set or remove the webhook, ntfy, the mail or the heartbeat; what is not given stays as it is
    #[command(before_help = "Examples:
  waifuctl notify set --webhook https://chat.example.com/hooks/abc
  waifuctl notify set --ntfy https://ntfy.example.com/rack --heartbeat https://checks.example.com/ping/abc
  waifuctl notify set --mail-to me@example.com --mail-from waifud@example.com --mail-server smtp://relay.example.com
  waifuctl notify set --no-webhook")]
    Set(Set),
    /// Send a message for a test
    #[command(before_help = "Examples:
  waifuctl notify test")]
    Test,
}

/// The arguments of `notify set`.
#[derive(Debug, clap::Args)]
#[group(required = true, multiple = true)]
#[command(override_usage = "waifuctl notify set [OPTIONS]")]
pub(crate) struct Set {
    /// URL that gets a POST with JSON; - reads it from stdin
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
    /// Call no webhook
    #[arg(long, conflicts_with = "webhook")]
    no_webhook: bool,
    /// URL of a topic of ntfy; - reads it from stdin
    #[arg(long, value_name = "URL")]
    ntfy: Option<String>,
    /// Send nothing to ntfy
    #[arg(long, conflicts_with = "ntfy")]
    no_ntfy: bool,
    /// URL that gets a GET every minute while the cluster works; - reads it from stdin
    #[arg(long, value_name = "URL")]
    heartbeat: Option<String>,
    /// Call no heartbeat
    #[arg(long, conflicts_with = "heartbeat")]
    no_heartbeat: bool,
    /// Address that gets a mail
    #[arg(long, value_name = "ADDRESS", requires = "mail_server")]
    mail_to: Option<String>,
    /// The sender [default: the present one, or the same address]
    #[arg(long, value_name = "ADDRESS", requires = "mail_server")]
    mail_from: Option<String>,
    /// smtp://HOST, smtp+starttls://USER:PASSWORD@HOST or smtps://USER:PASSWORD@HOST; - reads it from stdin
    #[arg(long, value_name = "URL")]
    mail_server: Option<String>,
    /// Send no mail
    #[arg(long, conflicts_with_all = ["mail_to", "mail_from", "mail_server"])]
    no_mail: bool,
    /// The word with which subjects begin, to tell this cluster from others; '' is the default, waifud
    #[arg(long)]
    name: Option<String>,
}

pub(crate) async fn run(context: &Context, command: Command) -> Result<(), Failure> {
    match command {
        Command::Show => show(context, &context.value(context.client.notify().await?)),
        Command::Set(Set {
            webhook,
            no_webhook,
            ntfy,
            no_ntfy,
            heartbeat,
            no_heartbeat,
            mail_to,
            mail_from,
            mail_server,
            no_mail,
            name,
        }) => {
            let url = |given: String| if is_stdin(Path::new(&given)) { secret::from_stdin() } else { Ok(given) };
            let old = context.client.notify().await?.value;
            let mail = match mail_server {
                Some(server) => Some(mail_after(old.mail.as_ref(), url(server)?, mail_from, mail_to)?),
                None => None,
            };
            let wanted = NotifySettings {
                name,
                webhook: webhook.map(url).transpose()?.or(no_webhook.then(String::new)),
                ntfy: ntfy.map(url).transpose()?.or(no_ntfy.then(String::new)),
                heartbeat: heartbeat.map(url).transpose()?.or(no_heartbeat.then(String::new)),
                mail: mail.or(no_mail.then(MailSettings::default)),
            };
            show(context, &context.value(wait::accepted(context.client.set_notify(&wanted)).await?))?;
            let ways = [
                ("webhook", &old.webhook, &wanted.webhook),
                ("topic", &old.ntfy, &wanted.ntfy),
                ("heartbeat", &old.heartbeat, &wanted.heartbeat),
            ];
            for (way, old, new) in ways {
                if let (Some(old), Some(new)) = (old, new)
                    && !new.is_empty()
                {
                    context.hint(&format!("there is one {way}, so this replaces the one at {old}"));
                }
            }
            if let (Some(old), Some(new)) = (&old.mail, &wanted.mail)
                && !new.server.is_empty()
                && old.to != new.to
            {
                context.hint(&format!("there is one recipient, so {} gets no more mail", old.to));
            }
            context.hint("try it: waifuctl notify test");
            Ok(())
        }
        Command::Test => {
            context.value(context.client.test_notify().await?);
            context.progress.done("the message is sent", "");
            Ok(())
        }
    }
}

/// A sender that was the same as the recipient follows it.
fn mail_after(
    old: Option<&MailSettings>,
    server: String,
    from: Option<String>,
    to: Option<String>,
) -> Result<MailSettings, Failure> {
    let to = to.or(old.map(|old| old.to.clone()));
    let to = to.ok_or_else(|| Failure::Usage("no mail is set yet, so give --mail-to too".to_owned()))?;
    let own_sender = old.filter(|old| old.from != old.to).map(|old| old.from.clone());
    Ok(MailSettings { server, from: from.or(own_sender).unwrap_or_else(|| to.clone()), to })
}

fn show(context: &Context, settings: &NotifySettings) -> Result<(), Failure> {
    let mail = settings
        .mail
        .as_ref()
        .map(|MailSettings { server, from, to }| format!("to {to}, from {from}, through {server}"));
    let [webhook, mail] = [&settings.webhook, &mail].map(|way| way.as_deref().unwrap_or("none"));
    let more = [("ntfy:   ", &settings.ntfy), ("heartbeat:", &settings.heartbeat), ("name:   ", &settings.name)];
    let more: String = more.iter().filter_map(|(name, url)| Some(format!("{name} {}\n", url.as_ref()?))).collect();
    context.out.whole(settings, |_| format!("webhook: {webhook}\nmail:    {mail}\n{more}"))
}
