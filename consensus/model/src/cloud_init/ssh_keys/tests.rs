//! Tests of reading SSH keys. All keys are made up, or were generated for these tests and used nowhere.

use super::*;

const ED25519: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOzaPZ+uc7lJolae3uBxQTxzhbaKn5vpi/xJmZY9jcDr";
const ECDSA: &str = concat!(
    "ecdsa-sha2-nistp256 AAAAE2VjZHNhLXNoYTItbmlzdHAyNTYAAAAIbmlzdHAyNTYAAABBBMgp0OgGCFmBUdo39XBH18+YM6dD",
    "ptHE4H9RCTpDdfuRZIEC+OfE6q7Y+2nktOLIb2CyNHcziB4rTLT10RLxxFw="
);

#[test]
fn good_keys_are_taken_from_any_file() {
    let options = format!("from=\"10.0.0.0/8,*.example\",command=\"echo \\\"a b\\\"\" {ED25519} me@laptop");
    let text = format!("# mine\r\n\r\n  {ED25519} me@laptop\r\n{ECDSA}\r\n{options}\r\nrestrict,pty {ECDSA} you\r\n");
    assert_eq!(
        read(&text).unwrap(),
        [format!("{ED25519} me@laptop"), ECDSA.to_owned(), options, format!("restrict,pty {ECDSA} you")]
    );
}

#[test]
fn rfc_4716_becomes_openssh_format() {
    let (kind, blob) = ED25519.split_once(' ').unwrap();
    let (start, end) = blob.split_at(64);
    for (headers, comment) in [
        ("Comment: \"256-bit ED25519, of a laptop\"\n", " 256-bit ED25519, of a laptop"),
        ("Subject: me\nComment: a long \\\ncomment\nx-private: 1\n", " a long comment"),
        ("", ""),
    ] {
        let text = format!("{BEGIN}\n{headers}{start}\n{end}\n{END}\n{ECDSA}\n");
        assert_eq!(read(&text).unwrap(), [format!("{kind} {blob}{comment}"), ECDSA.to_owned()]);
    }
    for broken in [format!("{BEGIN}\n{start}\n{end}\n"), format!("{BEGIN}\n{start}\n{END}\n")] {
        assert_eq!(read(&broken), Err(SshKeyError::Incomplete(1)));
    }
}

#[test]
fn lines_that_are_no_key_are_refused() {
    let (kind, blob) = ED25519.split_once(' ').unwrap();
    for (text, error) in [
        ("\n# nothing\n".to_owned(), SshKeyError::Empty),
        (format!("{ECDSA}\n{kind} {}\n{}\n", &blob[..40], &blob[40..]), SshKeyError::Incomplete(2)),
        (format!("{kind}\n"), SshKeyError::Incomplete(1)),
        (format!("ssh-rsa {blob}\n"), SshKeyError::Incomplete(1)),
        (format!("{blob}\n"), SshKeyError::NotAKey(1)),
        (format!("n1.example {ED25519}\n"), SshKeyError::NotAKey(1)),
        ("256 SHA256:abc me@laptop (ED25519)\n".to_owned(), SshKeyError::NotAKey(1)),
        ("-----BEGIN PUBLIC KEY-----\nMIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8A\n".to_owned(), SshKeyError::NotAKey(1)),
    ] {
        assert_eq!(read(&text), Err(error), "{text}");
    }
}

#[test]
fn private_keys_are_recognised_in_every_format() {
    for text in [
        "-----BEGIN OPENSSH PRIVATE KEY-----\n",
        "-----BEGIN RSA PRIVATE KEY-----\n",
        "-----BEGIN ENCRYPTED PRIVATE KEY-----\n",
        "---- BEGIN SSH2 ENCRYPTED PRIVATE KEY ----\n",
        "PuTTY-User-Key-File-2: ssh-rsa\n",
        "PuTTY-User-Key-File-3: ssh-ed25519\n",
        "Private-Lines: 1\nAAAAIAAAAAAA\n",
        // Only the content, of OpenSSH, PKCS #1, PKCS #8 and SEC 1.
        "b3BlbnNzaC1rZXktdjEAAAAABG5vbmU\n",
        "MIICXAIBAAKBgQCbVP2y\n",
        "MC4CAQAwBQYDK2VwBCIEI\n",
        "MHcCAQEEIN3WmSzHCAXM\n",
    ] {
        assert!(has_private_key(text), "{text}");
        assert_eq!(read(&format!("{ED25519} me\n{text}")), Err(SshKeyError::Private), "{text}");
    }
    assert!(!has_private_key(ED25519) && !has_private_key(ECDSA) && !has_private_key("MIIBIjANBgkqhkiG9w0B"));
}
