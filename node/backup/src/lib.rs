//! Backups of disks as plain restic repositories.
