//! Rules for replacing the cluster's CAs.

use super::{RuleError, bad, cluster::check_der};
use crate::state::view::View;
use waifud_model::{ca::CertificateAuthority, reject::Reject};

const FIELD: &str = "ca";

/// Whether this CA can be added as the next one for HTTPS. Returns the present CAs, the one in use first.
pub(in crate::state) fn may_add_https(
    view: View<'_>,
    new: &CertificateAuthority,
) -> Result<Vec<CertificateAuthority>, RuleError> {
    check(new)?;
    Ok(view.https_cas()?)
}

/// Whether there is a CA that can replace the one for HTTPS. Returns both.
pub(in crate::state) fn may_retire_https(
    view: View<'_>,
) -> Result<(CertificateAuthority, CertificateAuthority), RuleError> {
    match <[CertificateAuthority; 2]>::try_from(view.https_cas()?) {
        Ok([old, new]) => Ok((old, new)),
        Err(_) => Ok(bad(FIELD, "there is no new CA for HTTPS that could replace the old one")?),
    }
}

/// Whether this CA can replace that of the nodes. Returns the certificate of the present one.
pub(in crate::state) fn may_replace_for_nodes(
    view: View<'_>,
    new: &CertificateAuthority,
) -> Result<Vec<u8>, RuleError> {
    check(new)?;
    Ok(view.cluster()?.ok_or(Reject::NotInitialised)?.ca_cert)
}

fn check(new: &CertificateAuthority) -> Result<(), RuleError> {
    check_der("certificate", &new.certificate)?;
    check_der("key", &new.key)?;
    Ok(())
}
