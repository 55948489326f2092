//! Tests of the help: `-h` is brief, and everything else is complete.

use crate::fake::{Ended, ended, waifuctl};

const TWO_SCREENS: usize = 48;

async fn at_width(width: usize, words: &[&str]) -> Ended {
    let mut command = waifuctl(words);
    command.env("COLUMNS", width.to_string());
    ended(command).await
}

#[tokio::test]
async fn brief_help_fits_two_screens_and_names_the_long_one() {
    for width in [80, 110] {
        for (words, code, everyday, pointer) in [
            (&[][..], 2, "\n  doctor ", ": waifuctl --help\n"),
            (&["-h"], 0, "\n  doctor ", ": waifuctl --help\n"),
            (&["create", "-h"], 0, "-m, --memory", ": waifuctl create --help\n"),
        ] {
            let done = at_width(width, words).await;
            assert_eq!(done.code, code, "{done:?}");
            let text = if code == 0 { done.out } else { done.err };
            assert!(text.lines().count() <= TWO_SCREENS, "{width} columns:\n{text}");
            assert!(text.lines().all(|line| line.chars().count() <= width), "{width} columns:\n{text}");
            assert!(text.contains(everyday) && text.ends_with(pointer), "{text}");
        }
    }
}

/// A unit test compares the text of `waifuctl help` with the list of all commands and options.
#[tokio::test]
async fn long_option_shows_as_much_as_the_help_command() {
    for (option, command, rare) in
        [(&["--help"][..], &["help"][..], "\n  replicate "), (&["create", "--help"], &["help", "create"], "--firmware")]
    {
        let long = at_width(80, option).await.out;
        assert!(long.contains(rare) && at_width(80, command).await.out.starts_with(&long), "{long}");
    }
}

#[tokio::test]
async fn rare_commands_and_options_are_still_offered() {
    for (words, wanted) in [
        (&["replicat"][..], "'replicate'"),
        (&["create", "--firmwar", "uefi"], "'--firmware'"),
        (&["run", "-h"], "--cpu-model <MODEL>"),
        (&["run", "-h"], "--outside <all|internet|none>"),
    ] {
        let done = at_width(80, words).await;
        assert!(done.out.contains(wanted) || done.err.contains(wanted), "{words:?}: {done:?}");
    }
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(at_width(80, &["manpage", dir.path().to_str().unwrap()]).await.code, 0);
    let page = std::fs::read_to_string(dir.path().join("waifuctl-create.1")).unwrap();
    assert!(page.contains("Firmware type") && dir.path().join("waifuctl-replicate.1").exists(), "{page}");
}
