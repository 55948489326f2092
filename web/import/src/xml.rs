//! An XML document as a tree. Names lose their prefixes, because exporters differ in them. Entities that a document
//! defines itself are not expanded.

use quick_xml::{
    Reader,
    escape::unescape,
    events::{BytesStart, Event},
};
use std::{collections::BTreeMap, error::Error};

/// Descriptors have about ten levels. The limit bounds the recursion over the tree.
const DEPTH_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Element {
    pub(super) name: String,
    pub(super) attributes: BTreeMap<String, String>,
    text: String,
    pub(super) children: Vec<Self>,
}

impl Element {
    /// A document, as an element without a name.
    pub(super) fn parse(text: &str) -> Result<Self, Box<dyn Error>> {
        let mut reader = Reader::from_str(text);
        reader.config_mut().expand_empty_elements = true;
        let mut parents = Vec::new();
        let mut open = Self::default();
        loop {
            let event = reader.read_event();
            let line = || text.bytes().take(reader.error_position() as usize).filter(|byte| *byte == b'\n').count() + 1;
            match event.map_err(|error| format!("line {}: {error}", line()))? {
                Event::Start(_) if parents.len() == DEPTH_MAX => {
                    return Err("its elements are nested too deeply".into());
                }
                Event::Start(start) => parents.push(std::mem::replace(&mut open, Self::begin(&start)?)),
                Event::End(_) => {
                    let closed = std::mem::replace(&mut open, parents.pop().ok_or("an element ends twice")?);
                    open.children.push(closed);
                }
                Event::Text(part) => open.text.push_str(&part),
                Event::CData(part) => open.text.push_str(&part),
                Event::GeneralRef(name) => open.text.push_str(&unescape(&format!("&{};", &*name))?),
                Event::Eof if parents.is_empty() => return Ok(open),
                Event::Eof => return Err(format!("it ends inside <{}>", open.name).into()),
                _ => {}
            }
        }
    }

    fn begin(start: &BytesStart<'_>) -> Result<Self, Box<dyn Error>> {
        let mut element = Self { name: start.local_name().as_ref().to_owned(), ..Self::default() };
        // The check for duplicates takes quadratic time.
        for attribute in start.attributes().with_checks(false) {
            let attribute = attribute?;
            let value = unescape(&attribute.value)?.into_owned();
            element.attributes.insert(attribute.key.local_name().as_ref().to_owned(), value);
        }
        Ok(element)
    }

    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        self.attributes.get(name).map(String::as_str)
    }

    /// The text of the first child with this name, unless it is empty.
    pub(super) fn text_of(&self, name: &str) -> Option<&str> {
        self.children
            .iter()
            .find(|child| child.name == name)
            .map(|child| child.text.trim())
            .filter(|text| !text.is_empty())
    }

    /// The elements with this name at any depth, in the order of the document.
    pub(super) fn all(&self, name: &str) -> Vec<&Self> {
        let within = self.children.iter().map(|child| if child.name == name { vec![child] } else { child.all(name) });
        within.flatten().collect()
    }

    /// The same elements by the value of an attribute.
    pub(super) fn all_by(&self, name: &str, key: &str) -> BTreeMap<&str, &Self> {
        self.all(name).into_iter().filter_map(|element| Some((element.attribute(key)?, element))).collect()
    }
}
