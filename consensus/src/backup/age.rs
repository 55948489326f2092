//! Encrypts and decrypts files with a password, in the format of age, version 1 (<https://age-encryption.org/v1>).
//! `age --decrypt` opens them too.

use super::UnsealError;
use age::{DecryptError, Decryptor, Encryptor, scrypt};
use std::{
    io::{self, ErrorKind, Read, Write},
    iter,
};

/// The cost of one password guess: 128 MiB and most of a second. This is the minimum in OWASP's "Password Storage
/// Cheat Sheet". The crate's own choice depends on the speed of the machine.
const WORK: u8 = 17;
/// Limits the memory that a file can demand. The program `age` writes 18.
const MOST_WORK: u8 = 20;

/// Encrypts all of `from`.
pub(super) fn seal(password: &str, from: &mut impl Read, to: &mut impl Write) -> io::Result<()> {
    let mut recipient = scrypt::Recipient::new(password.into());
    recipient.set_work_factor(WORK);
    let encryptor = Encryptor::with_recipients(iter::once(&recipient as _)).map_err(io::Error::other)?;
    let mut sealed = encryptor.wrap_output(to)?;
    io::copy(from, &mut sealed)?;
    sealed.finish()?;
    Ok(())
}

/// Decrypts all of `from`. If it fails, the output must be discarded.
pub(super) fn unseal(password: &str, from: &mut impl Read, to: &mut impl Write) -> Result<(), UnsealError> {
    let mut identity = scrypt::Identity::new(password.into());
    identity.set_max_work_factor(MOST_WORK);
    // `new_buffered` would read the whole first line into memory, even if the file is a disk image.
    let opened = Decryptor::new(from).and_then(|file| file.decrypt(iter::once(&identity as _)));
    let mut plain = opened.map_err(|error| match error {
        DecryptError::DecryptionFailed => UnsealError::Password,
        DecryptError::InvalidMac => UnsealError::Damaged,
        DecryptError::Io(error) if error.kind() != ErrorKind::UnexpectedEof => UnsealError::Io(error),
        _ => UnsealError::NoBackup,
    })?;
    io::copy(&mut plain, to).map_err(|error| match error.kind() {
        ErrorKind::InvalidData | ErrorKind::UnexpectedEof => UnsealError::Damaged,
        _ => UnsealError::Io(error),
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The format encrypts chunks of this size, and adds a tag to each.
    const CHUNK: usize = 64 << 10;
    const TAG: usize = 16;

    fn sealed(plain: &[u8]) -> Vec<u8> {
        let mut file = Vec::new();
        seal("correct horse", &mut &*plain, &mut file).unwrap();
        file
    }

    fn opened(password: &str, mut file: &[u8]) -> Result<Vec<u8>, UnsealError> {
        let mut plain = Vec::new();
        unseal(password, &mut file, &mut plain).map(|()| plain)
    }

    #[test]
    fn backup_opens_only_with_its_password() {
        for size in [0, CHUNK, 2 * CHUNK + 1] {
            let plain: Vec<u8> = (0..size).map(|n| n as u8).collect();
            let file = sealed(&plain);
            assert_eq!(opened("correct horse", &file).unwrap(), plain, "{size}");
        }
        assert!(matches!(opened("Correct horse", &sealed(b"x")), Err(UnsealError::Password)));
    }

    #[test]
    fn truncated_or_changed_backup_is_refused() {
        let file = sealed(&vec![7; 2 * CHUNK + 5]);
        let body = file.len() - 2 * CHUNK;
        // The last of these cuts off exactly the last chunk.
        for end in [body, file.len() - 1, file.len() - 5 - TAG] {
            assert!(matches!(opened("correct horse", &file[..end]), Err(UnsealError::Damaged)), "{end}");
        }
        let mut changed = file;
        changed[body] ^= 1;
        assert!(matches!(opened("correct horse", &changed), Err(UnsealError::Damaged)));
    }

    #[test]
    fn work_factor_is_fixed_and_limited() {
        let mut file = sealed(b"x");
        let at = file.windows(4).position(|bytes| bytes == b" 17\n").unwrap();
        file[at..at + 4].copy_from_slice(b" 21\n");
        assert!(matches!(opened("correct horse", &file), Err(UnsealError::NoBackup)));
    }

    #[test]
    fn other_files_are_no_backups() {
        for other in [
            "",
            "age-encryption.org/v1\n",
            "SQLite format 3\0 and so on",
            "age-encryption.org/v1\n-> X25519 x\n\n--- x\n",
        ] {
            assert!(matches!(opened("correct horse", other.as_bytes()), Err(UnsealError::NoBackup)), "{other}");
        }
    }

    /// Created by `age --encrypt --passphrase` of Debian 12, version 1.1.1.
    #[test]
    fn files_encrypted_by_age_can_be_opened() {
        let file = include_bytes!("age/hello.age");
        assert_eq!(opened("correct horse", file).unwrap(), b"hello\n");
    }
}
