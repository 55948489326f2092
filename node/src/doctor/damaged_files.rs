//! Finds damaged [`side_files`], before the next start does.

use async_trait::async_trait;
use std::{
    io,
    path::{Path, PathBuf},
};
use waifud_api::doctor::{Check, Finding};
use waifud_control::ports::Probe;
use waifud_model::side_files;

/// With the data directory.
#[derive(Debug)]
pub(crate) struct FilesProbe(pub(crate) PathBuf);

#[async_trait]
impl Probe for FilesProbe {
    fn check(&self) -> Check {
        Check::Files
    }

    async fn findings(&self) -> Vec<Finding> {
        let data = self.0.clone();
        let found = tokio::task::spawn_blocking(move || examine(&data)).await.map_err(io::Error::from).flatten();
        found.unwrap_or_else(|error| vec![Finding::unknown(Check::Files, error.to_string())])
    }
}

fn examine(data: &Path) -> io::Result<Vec<Finding>> {
    let mut found = Vec::new();
    for kind in side_files::ALL {
        for path in kind.find_damaged(data)? {
            let seen = format!("{} is damaged", path.display());
            found.push(Finding::warning(Check::Files, seen, kind.damage.effect(), kind.damage.remedy()));
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_of_files_in_the_manual_is_current() {
        const HEAD: &str = "| file | holds | if it is damaged |\n|---|---|---|\n";
        let (introduction, _) = include_str!("../../docs/files.md").split_once(HEAD).unwrap();
        let mut page = format!("{introduction}{HEAD}");
        for kind in side_files::ALL {
            page += &format!("| `{}` | {} | {} |\n", kind.path, kind.holds, kind.damage.effect());
        }
        expect_test::expect_file!["../../docs/files.md"].assert_eq(&page);
    }
}
