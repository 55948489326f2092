//! Merges two changes to the same text, and marks conflicts.

use diffy::{ConflictStyle, MergeOptions, create_patch};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Merged {
    pub(super) text: String,
    pub(super) clean: bool,
}

/// The conflict markers of `diffy`, and ours.
const SIDES: [(&str, &str); 2] =
    [("<<<<<<< ours", "<<<<<<< your text"), (">>>>>>> theirs", ">>>>>>> the cluster's text")];

pub(super) fn merge(base: &str, mine: &str, theirs: &str) -> Merged {
    let mut options = MergeOptions::new();
    options.set_conflict_style(ConflictStyle::Merge);
    match options.merge(base, mine, theirs) {
        Ok(text) => Merged { text, clean: true },
        Err(marked) => {
            let named = |line: &str| {
                let bare = line.trim_end();
                SIDES
                    .iter()
                    .find(|(ours, _)| *ours == bare)
                    .map_or_else(|| line.to_owned(), |(_, name)| format!("{name}\n"))
            };
            Merged { text: marked.split_inclusive('\n').map(named).collect(), clean: false }
        }
    }
}

pub(super) fn is_marked(text: &str) -> bool {
    text.lines().any(|line| SIDES.iter().any(|(_, name)| line == *name))
}

/// The differences between two texts, as lines.
pub(super) fn difference(before: &str, after: &str) -> Vec<String> {
    let patch = create_patch(before, after).to_string();
    // Skips the lines with file names.
    patch.lines().skip_while(|line| line.starts_with("---") || line.starts_with("+++")).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    const BASE: &str = "#cloud-config\nhostname: a\n\npackages:\n  - vim\n\nruncmd:\n  - date\n";

    #[test]
    fn separate_changes_are_merged() {
        let mine = BASE.replace("vim", "nano");
        let theirs = BASE.replace("hostname: a", "hostname: b");
        let merged = merge(BASE, &mine, &theirs);
        assert_eq!(merged, Merged { text: mine.replace("hostname: a", "hostname: b"), clean: true });
        assert!(!is_marked(&merged.text));
    }

    #[test]
    fn conflicting_changes_are_marked() {
        let merged = merge(BASE, &BASE.replace("vim", "nano"), &BASE.replace("vim", "emacs"));
        assert!(!merged.clean && is_marked(&merged.text));
        expect![[r##"
            #cloud-config
            hostname: a

            packages:
            <<<<<<< your text
              - nano
            =======
              - emacs
            >>>>>>> the cluster's text

            runcmd:
              - date
        "##]]
        .assert_eq(&merged.text);
        expect![[r#"
            @@ -2,7 +2,7 @@
             hostname: a

             packages:
            -  - vim
            +  - emacs

             runcmd:
               - date"#]]
        .assert_eq(&difference(BASE, &BASE.replace("vim", "emacs")).join("\n"));
    }
}
