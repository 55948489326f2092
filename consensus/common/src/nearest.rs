//! "Did you mean": finds the existing name that a mistyped one most likely stands for.
//!
//! The result is only for messages: a request with a wrong name fails either way.

/// How many typing errors are tolerated: one, and for longer names one for every four letters, at most three.
fn tolerated(len: usize) -> usize {
    (len / 4).clamp(1, 3)
}

/// The name that is most similar to `typed`, if the difference may be a typing error; the first in order among equals.
/// Upper and lower case count as the same.
pub fn nearest<T: AsRef<str>>(typed: &str, names: impl IntoIterator<Item = T>) -> Option<T> {
    let typed = typed.to_lowercase();
    let limit = tolerated(typed.chars().count());
    names
        .into_iter()
        .map(|name| (strsim::osa_distance(&typed, &name.as_ref().to_lowercase()), name))
        .filter(|(distance, _)| *distance <= limit)
        .min_by(|(a, left), (b, right)| a.cmp(b).then_with(|| left.as_ref().cmp(right.as_ref())))
        .map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_similar_names_are_suggested() {
        let names = ["db-1", "web-1", "web-2", "builder"];
        assert_eq!(nearest("wbe-1", names), Some("web-1"));
        assert_eq!(nearest("web", names), None);
        assert_eq!(nearest("web-", names), Some("web-1"));
        assert_eq!(nearest("bulider", names), Some("builder"));
        assert_eq!(nearest("mail", names), None);
        assert_eq!(nearest("", names), None);
    }

    #[test]
    fn words_of_the_command_line_are_suggested() {
        let known = ["name", "status", "node", "memory"];
        assert_eq!(nearest("sttaus", known), Some("status"));
        assert_eq!(nearest("NAME", known), Some("name"));
        assert_eq!(nearest("colour", known), None);
        assert_eq!(nearest("tow", ["one", "two"]), Some("two"));
    }
}
