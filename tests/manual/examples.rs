//! Finds the commands in the README and in `node/docs`.

use clap::{
    Command,
    error::{ContextKind, ErrorKind},
};
use std::{fs, mem::take, path::Path};

/// The values of placeholders whose names in lower case would not be valid.
const PLACEHOLDERS: [(&str, &str); 3] = [("ADDRESS", "192.0.2.12"), ("COMMAND", "list"), ("ID", "5f0c21ab01cd9f3c")];

/// One command of the manual.
#[derive(Debug)]
pub(crate) struct Example {
    page: String,
    /// The program and its arguments, with values in place of placeholders such as `NAME`.
    pub(crate) words: Vec<String>,
    /// A sentence may leave out what is required; a code block may not.
    is_in_sentence: bool,
}

impl Example {
    /// Why the parser refuses this command.
    pub(crate) fn fault(&self, parser: &Command) -> Option<String> {
        let error = parser.clone().try_get_matches_from(&self.words).err()?;
        let is_incomplete = match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => return None,
            ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => true,
            ErrorKind::InvalidValue => error.get(ContextKind::InvalidValue).is_some_and(|v| v.to_string().is_empty()),
            _ => false,
        };
        let reason = error.to_string().lines().take_while(|line| !line.is_empty()).collect::<String>();
        (!(is_incomplete && self.is_in_sentence)).then(|| self.with(&reason))
    }

    /// A finding about this command.
    pub(crate) fn with(&self, reason: &str) -> String {
        format!("{}: {}: {reason}", self.page, self.words.join(" "))
    }
}

/// All commands of a program, except those of the generated references. Sentences may leave out the program before the
/// subcommands in `bare`, as in "`backup keep`".
pub(crate) fn examples(program: &str, bare: &[&str]) -> Vec<Example> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let pages = fs::read_dir(root.join("node/docs")).unwrap().map(|entry| entry.unwrap().path());
    let mut found = Vec::new();
    for path in pages.chain([root.join("README.md")]).filter(|path| path.extension().is_some_and(|end| end == "md")) {
        let text = fs::read_to_string(&path).unwrap();
        if !text.starts_with("<!-- Generated") {
            found.extend(of_page(&path.file_name().unwrap().to_string_lossy(), &text, program, bare));
        }
    }
    found
}

fn of_page(page: &str, text: &str, program: &str, bare: &[&str]) -> Vec<Example> {
    let mut found = Vec::new();
    for (index, part) in text.split("```").enumerate() {
        let is_in_sentence = index % 2 == 0;
        let scripts = match part.split_once('\n') {
            _ if is_in_sentence => {
                part.split('`').skip(1).step_by(2).map(|code| code.replace('\n', " ").replace("\\|", "|")).collect()
            }
            Some(("" | "sh", block)) => block.replace("\\\n", " ").lines().map(str::to_owned).collect(),
            _ => Vec::new(),
        };
        for (position, mut words) in scripts.iter().flat_map(|script| commands(script).into_iter().enumerate()) {
            if is_in_sentence && position == 0 && words.len() > 1 && bare.contains(&words[0].as_str()) {
                words.insert(0, program.to_owned());
            }
            let words = unwrapped(&words);
            if words.first().is_some_and(|first| first == program) {
                let words = words.iter().map(|word| filled(word)).collect();
                found.push(Example { page: page.to_owned(), words, is_in_sentence });
            }
        }
    }
    found
}

/// Splits a line as a shell would, without comments and redirections.
fn commands(line: &str) -> Vec<Vec<String>> {
    let (mut commands, mut words, mut word) = (Vec::new(), Vec::new(), String::new());
    let (mut quote, mut is_redirection) = (None, false);
    for c in line.chars().chain([';']) {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (None, '\'' | '"') => quote = Some(c),
            (None, '#') if word.is_empty() => break,
            (None, ' ' | '<' | '>' | '|' | ';' | '&' | '(' | ')') => {
                if !word.is_empty() {
                    let word = take(&mut word);
                    words.extend((!take(&mut is_redirection)).then_some(word));
                }
                match c {
                    ' ' => {}
                    '<' | '>' => is_redirection = true,
                    _ => commands.push(take(&mut words)),
                }
            }
            _ => word.push(c),
        }
    }
    commands.push(words);
    commands
}

/// A command without the prompt before it, or the program that runs it elsewhere.
fn unwrapped(words: &[String]) -> &[String] {
    match words {
        [first, rest @ ..] if first.ends_with('$') || first == "sudo" => unwrapped(rest),
        [first, _host, rest @ ..] if first == "ssh" => unwrapped(rest),
        [first, _on, _host, rest @ ..] if first.ends_with("demo.sh") => rest,
        _ => words,
    }
}

fn filled(word: &str) -> String {
    let word = word.strip_prefix('$').filter(|name| *name == "NODE").unwrap_or(word);
    match PLACEHOLDERS.iter().find(|(name, _)| *name == word) {
        Some((_, value)) => (*value).to_owned(),
        None if word.chars().all(|c| c.is_ascii_uppercase()) => word.to_lowercase(),
        None => word.to_owned(),
    }
}

#[test]
fn commands_are_found_in_blocks_and_sentences() {
    let page =
        "Run `p a\n--b`, `c d` or `e f`.\n```\nn1$ p g 'h i' > j | ssh n2 p \\\n NAME # p k\napt install p\n```\n";
    let found: Vec<_> = of_page("", page, "p", &["c"]).iter().map(|example| example.words.join(",")).collect();
    assert_eq!(found, ["p,a,--b", "p,c,d", "p,g,h i", "p,name"]);
}

#[test]
fn only_sentences_may_leave_out_arguments() {
    let parser = Command::new("p").arg(clap::Arg::new("name").required(true));
    let examples = of_page("", "`p`, `p --old`\n```\np\np a\n```", "p", &[]);
    let refused: Vec<_> = examples.iter().map(|example| example.fault(&parser).is_some()).collect();
    assert_eq!(refused, [false, true, true, false]);
}
