//! An error together with its causes, as text.

use std::{error::Error, fmt};

/// An error and all its causes. `{}` writes them on one line, separated by colons. `{:#}` writes each on a line of its
/// own, without causes that only repeat a part of the text before.
#[derive(Debug)]
pub struct Causes<'a>(pub &'a dyn Error);

impl fmt::Display for Causes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut before = self.0.to_string();
        f.write_str(&before)?;
        let mut cause = self.0.source();
        while let Some(error) = cause {
            let text = error.to_string();
            if !f.alternate() {
                write!(f, ": {text}")?;
            } else if !before.contains(&text) {
                write!(f, "\n  because: {text}")?;
            }
            before = text;
            cause = error.source();
        }
        Ok(())
    }
}

/// An error and all its causes on one line.
pub fn chain(error: &dyn Error) -> String {
    Causes(error).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Layer(&'static str, Option<Box<Layer>>);

    impl fmt::Display for Layer {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Layer {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            self.1.as_deref().map(|cause| cause as &(dyn Error + 'static))
        }
    }

    fn layers(texts: &[&'static str]) -> Layer {
        let (&first, rest) = texts.split_first().unwrap();
        Layer(first, (!rest.is_empty()).then(|| Box::new(layers(rest))))
    }

    #[test]
    fn all_causes_are_on_one_line() {
        assert_eq!(chain(&layers(&["no start"])), "no start");
        assert_eq!(chain(&layers(&["no start", "no file", "no file"])), "no start: no file: no file");
    }

    #[test]
    fn repeated_causes_get_no_line() {
        let error = layers(&["no start: no file", "no file", "disk full"]);
        assert_eq!(format!("{:#}", Causes(&error)), "no start: no file\n  because: disk full");
    }
}
