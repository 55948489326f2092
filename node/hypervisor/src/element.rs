//! libvirt's XML as a tree, for domains that waifud did not write: they may contain anything, and what waifud does not know
//! has to survive a change. Comments are dropped, as libvirt does.

use super::error::Cause;
use quick_xml::{
    Reader, XmlVersion,
    escape::{escape, unescape},
    events::{BytesStart, Event},
};
use std::fmt;

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Element {
    /// Its name, with the prefix of its namespace.
    pub name: String,
    attributes: Vec<(String, String)>,
    pub(crate) children: Vec<Self>,
    /// The text before its first child, and that after its own end; both escaped.
    text: String,
    tail: String,
}

impl Element {
    pub fn new(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }

    pub fn parse(xml: &str) -> Result<Self, Cause> {
        let unread = |error: &dyn fmt::Display| Cause::new(format!("the domain's XML cannot be parsed: {error}"));
        let mut reader = Reader::from_str(xml);
        let mut open: Vec<Self> = Vec::new();
        loop {
            let complete = match reader.read_event().map_err(|error| unread(&error))? {
                Event::Start(tag) => {
                    open.push(Self::of(&tag).map_err(|error| unread(&error))?);
                    None
                }
                Event::Empty(tag) => Some(Self::of(&tag).map_err(|error| unread(&error))?),
                Event::End(_) => open.pop(),
                Event::Eof => return Err(unread(&"it ends early")),
                other => {
                    if let Some(parent) = open.last_mut() {
                        parent.push_text(&other);
                    }
                    None
                }
            };
            match (complete, open.last_mut()) {
                (Some(element), Some(parent)) => parent.children.push(element),
                (Some(root), None) => return Ok(root),
                (None, _) => {}
            }
        }
    }

    fn of(tag: &BytesStart<'_>) -> Result<Self, quick_xml::Error> {
        let mut element = Self::new(tag.name().as_ref());
        for attribute in tag.attributes() {
            let attribute = attribute?;
            let value = attribute.normalized_value(XmlVersion::Implicit1_0)?;
            element.attributes.push((attribute.key.as_ref().to_owned(), value.into_owned()));
        }
        Ok(element)
    }

    fn push_text(&mut self, event: &Event<'_>) {
        let text = self.children.last_mut().map_or(&mut self.text, |last| &mut last.tail);
        match event {
            Event::Text(part) => text.push_str(part),
            Event::GeneralRef(name) => text.extend(["&", name, ";"]),
            Event::CData(part) => text.push_str(&escape(&**part)),
            _ => {}
        }
    }

    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The first element at a path such as `os/type`. The empty path is this element.
    pub fn find(&self, path: &str) -> Option<&Self> {
        path.split_terminator('/')
            .try_fold(self, |parent, name| parent.children.iter().find(|child| child.name == name))
    }

    pub(crate) fn find_mut(&mut self, path: &str) -> Option<&mut Self> {
        let mut names = path.split_terminator('/');
        names.try_fold(self, |parent, name| parent.children.iter_mut().find(|child| child.name == name))
    }

    /// The attribute at a path such as `driver@type`, or `@type` for one of this element.
    pub fn get(&self, path: &str) -> Option<&str> {
        let (path, name) = path.split_once('@')?;
        self.find(path)?.attributes.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self, path: &str) -> Option<String> {
        let text = unescape(&self.find(path)?.text).ok()?;
        (!text.trim().is_empty()).then(|| text.into_owned())
    }

    pub fn set(&mut self, attribute: &str, value: &str) -> &mut Self {
        self.attributes.retain(|(key, _)| key != attribute);
        self.attributes.push((attribute.to_owned(), value.to_owned()));
        self
    }

    /// Replaces the text of the element at a path, if there is one.
    pub(crate) fn set_text(&mut self, path: &str, text: &str) {
        if let Some(element) = self.find_mut(path) {
            element.text = escape(text).into_owned();
        }
    }

    pub fn remove(&mut self, names: &[&str]) {
        self.children.retain(|child| !names.contains(&child.name.as_str()));
    }
}

impl fmt::Display for Element {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{}", self.name)?;
        for (name, value) in &self.attributes {
            write!(f, " {name}='{}'", escape(value))?;
        }
        if self.text.is_empty() && self.children.is_empty() {
            return f.write_str("/>");
        }
        write!(f, ">{}", self.text)?;
        for child in &self.children {
            write!(f, "{child}{}", child.tail)?;
        }
        write!(f, "</{}>", self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_content_survives() {
        let xml = "<a x:y='&lt;&apos;'>1 &amp; 2<b><c d='e'/></b>3<x:f>&#228;</x:f></a>";
        let mut root = Element::parse(xml).unwrap();
        assert_eq!(root.to_string(), xml);
        assert_eq!((root.get("@x:y"), root.get("b/c@d"), root.get("b@d")), (Some("<'"), Some("e"), None));
        assert_eq!((root.text("").unwrap(), root.text("x:f").unwrap()), ("1 & 2".to_owned(), "ä".to_owned()));
        root.set_text("b/c", "<");
        assert!(root.to_string().contains("<c d='e'>&lt;</c>"));
        assert!(Element::parse("<a><b></a>").is_err() && Element::parse("<a>").is_err());
    }
}
