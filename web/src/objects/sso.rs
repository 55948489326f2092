//! Single sign-on, with its rules.

use super::{Found, Job, Result, Served, fields, wrong};
use crate::{app::App, auth::roles::Access, ops::sso, view};
use std::collections::BTreeSet;
use waifud_api::{
    object::{GroupRights, SsoSpec},
    sso::{SsoChanged, SsoUpdate},
    token::widened,
};
use waifud_model::{
    scope::Scope,
    sso::{GroupRule, Provider, Sso, SsoCommand},
};

impl Served for SsoSpec {
    const READS: Access = Access::ADMIN;
    const WRITES: Access = Access::ADMIN;

    async fn list(app: &App, _: &Scope) -> Result<Vec<Found<Self>>> {
        let sso = app.consensus.read(|view| view.sso()).await?;
        let uris = view::sso::wire(app, &sso, &[]).await?.redirect_uris.join(" ");
        Ok(Vec::from_iter((sso != Sso::default()).then(|| Found::new(spec(sso)).with("redirect_uris", Some(uris)))))
    }

    fn keeps(&self, _: &str, old: &Self) -> bool {
        self.issuer.as_ref().zip(old.issuer.as_ref()).is_some_and(|(new, old)| sso::is_same_server(new, old))
    }

    async fn complete(self, job: &Job<'_>, old: Option<&Self>) -> Result<Self> {
        let others = |spec: &Self| fields::of(&Self { rules: None, ..spec.clone() });
        // The other fields go with the issuer.
        if self.issuer.is_none() && old.is_none_or(|old| old.issuer.is_none()) && !others(&self).is_empty() {
            return Err(wrong("issuer", "it is required"));
        }
        record(job.app, &self).map(spec)
    }

    async fn put(&self, job: &mut Job<'_>, _: Option<&Self>) -> Result<()> {
        let (old, new) = (job.app.consensus.read(|view| view.sso()).await?, record(job.app, self)?);
        let mut steps = Vec::new();
        if new.provider != old.provider {
            if old.issuer().is_some() && old.issuer() != new.issuer() {
                job.losses
                    .push("all who have signed in with the present provider lose their sessions and tokens".to_owned());
            }
            steps.push((String::new(), SsoCommand::SetProvider(new.provider.clone().map(Box::new))));
        }
        // Each rule takes its place in turn, which leaves those that go at the end.
        let mut rules = old.rules.clone();
        for (position, rule) in (1..).zip(&new.rules) {
            let place = position as usize - 1;
            if rules.get(place) != Some(rule) {
                let before = old.rules.iter().find(|other| other.group == rule.group).map(view::sso::rights);
                let wider =
                    before.map(|before| widened(&before, &view::sso::rights(rule))).unwrap_or_default().join(", ");
                job.losses.extend(
                    (!wider.is_empty()).then(|| format!("the people of {} are allowed more: {wider}", rule.group)),
                );
                rules.retain(|other| other.group != rule.group);
                rules.insert(place, rule.clone());
                steps.push((
                    rule.group.clone(),
                    SsoCommand::Map { rule: Box::new(rule.clone()), position: Some(position) },
                ));
            }
        }
        for GroupRule { group, .. } in rules.split_off(new.rules.len()) {
            job.losses.push(format!("the people of {group} lose their sessions and tokens"));
            steps.push((group.clone(), SsoCommand::Unmap(group)));
        }
        // No step is made unless all can be.
        let commands = Vec::from_iter(steps.iter().map(|(_, command)| command.clone()));
        sso::settings_after(job.app, &job.caller.scope, commands).await?;
        if let Some(provider) = new.provider.as_ref().filter(|_| new.provider != old.provider) {
            job.notes.extend(sso::test(job.app, provider).await?);
        }
        if job.dry_run {
            return Ok(());
        }
        for (step, command) in steps {
            let SsoChanged { sessions, revoked, .. } =
                job.done(sso::change(job.app, &job.author(&step), command, false).await?);
            if sessions > 0 || !revoked.is_empty() {
                job.notes.push(format!("sessions ended or changed: {sessions}; tokens revoked: {}", revoked.len()));
            }
        }
        Ok(())
    }

    async fn delete(&self, job: &mut Job<'_>) -> Result<()> {
        Self::default().put(job, None).await
    }
}

fn spec(Sso { provider, rules }: Sso) -> SsoSpec {
    let rule = |rule: GroupRule| GroupRights { rights: view::sso::rights(&rule), group: rule.group };
    let rules = Some(rules.into_iter().map(rule).collect());
    let Some(Provider { issuer, client_id, secret, ca, urls, scopes, groups_claim, session_seconds }) = provider else {
        return SsoSpec { rules, ..SsoSpec::default() };
    };
    SsoSpec {
        issuer: Some(issuer),
        client_id: Some(client_id),
        client_secret: secret,
        ca,
        urls: Some(urls),
        scopes: Some(scopes),
        groups_claim: Some(groups_claim),
        session_seconds: Some(session_seconds),
        rules,
    }
}

fn record(app: &App, spec: &SsoSpec) -> Result<Sso> {
    let SsoSpec { issuer, client_id, client_secret, ca, urls, scopes, groups_claim, session_seconds, rules } =
        spec.clone();
    let update = SsoUpdate { issuer, client_id, client_secret, ca, urls, scopes, groups_claim, session_seconds };
    let provider = update.issuer.is_some().then(|| sso::updated(None, update)).transpose()?;
    let rules = rules.into_iter().flatten().map(|GroupRights { group, rights }| sso::rule(app, &group, &rights));
    let rules: Vec<_> = rules.collect::<Result<_>>()?;
    let mut groups = BTreeSet::new();
    if let Some(rule) = rules.iter().find(|rule| !groups.insert(&rule.group)) {
        return Err(wrong("rules", format!("the group {} has two", crate::problem::cut(&rule.group))));
    }
    Ok(Sso { provider, rules })
}
