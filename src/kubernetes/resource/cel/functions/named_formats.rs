//! CEL's formats of strings, as in `format.dns1123Label().validate(name)`.

use std::rc::Rc;

use super::super::value::Val;
use crate::custom::formats::has_format;
use crate::request::names::{self, NameError};

const FORMATS: [(&str, names::Rule); 13] = [
    ("dns1035Label", names::dns_1035_label_error),
    ("dns1035LabelPrefix", |text| {
        names::dns_1035_label_error(&completed(text))
    }),
    ("dns1123Label", names::dns_label_error),
    ("dns1123LabelPrefix", |text| {
        names::dns_label_error(&completed(text))
    }),
    ("dns1123Subdomain", names::dns_subdomain_error),
    ("dns1123SubdomainPrefix", |text| {
        names::dns_subdomain_error(&completed(text))
    }),
    ("labelValue", names::label_value_error),
    ("qualifiedName", names::qualified_name_error),
    ("byte", |text| schema_format_error(text, "byte")),
    ("date", |text| schema_format_error(text, "date")),
    ("datetime", |text| schema_format_error(text, "datetime")),
    ("uri", |text| schema_format_error(text, "uri")),
    ("uuid", |text| schema_format_error(text, "uuid")),
];

/// The format with this name.
pub(super) fn find<'a>(name: &str) -> Option<Val<'a>> {
    let (name, _) = FORMATS.into_iter().find(|(known, _)| *known == name)?;
    Some(Val::Format(name))
}

/// An optional list of what is wrong with the text.
pub(super) fn validate<'a>(name: &str, text: &str) -> Option<Val<'a>> {
    let (_, rule) = FORMATS.into_iter().find(|(known, _)| *known == name)?;
    let errors = rule(text).map(|error| Val::list(vec![Val::text(error)]));
    Some(Val::Optional(errors.map(Rc::new)))
}

/// A name that begins with this prefix. Unlike a name, a prefix may end with a dash.
fn completed(prefix: &str) -> String {
    let start = prefix.strip_suffix('-').filter(|start| !start.is_empty());
    start.map_or_else(|| prefix.to_owned(), |start| format!("{start}a"))
}

fn schema_format_error(text: &str, format: &str) -> NameError {
    (!has_format(text, format)).then(|| format!("invalid {format}"))
}
