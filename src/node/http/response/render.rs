//! [`Renderer`]: converts stored values to the form that a client accepts: whole objects (without parsing them), Table
//! rows, or metadata only.

use bytes::Bytes;
use kagero_resource::Status;
use kagero_resource::kinds::registry::AnyKind;
use kagero_resource::kinds::table::{self, IncludeObject};
use kagero_resource::plan::codec;
use kagero_resource::schema::always;
use kagero_store::Revision;
use serde_json::{Value, json};

use super::text::Text;
use crate::request::accept::{Form, Format};
use crate::request::query::Query;

/// Renders objects of one kind in one form.
#[derive(Clone, Debug)]
pub(crate) struct Renderer {
    kind: AnyKind,
    form: Form,
    /// The `apiVersion` of a `Table` or a `PartialObjectMetadata`.
    meta_version: &'static str,
    include_object: IncludeObject,
}

impl Renderer {
    /// A renderer for a format, with the query's `includeObject`.
    pub(crate) fn new(kind: &AnyKind, format: Format, query: &Query) -> Result<Self, Status> {
        let requested = query.text("includeObject");
        let include_object = IncludeObject::parse(requested).ok_or_else(|| {
            Status::bad_request(format!(
                "includeObject: Unsupported value: {requested:?}: supported values: \"Metadata\", \
                 \"None\", \"Object\""
            ))
        })?;
        Ok(Self {
            kind: kind.clone(),
            form: format.form,
            meta_version: format.meta_version,
            include_object,
        })
    }

    /// The kind of the objects.
    pub(crate) fn kind(&self) -> &AnyKind {
        &self.kind
    }

    /// Whether objects must be decoded. Decoding an object takes about 100 times as long as copying it.
    pub(crate) fn needs_decoding(&self) -> bool {
        let is_served_as_stored = match &self.kind {
            AnyKind::BuiltIn(kind) => kind.translation().is_none(),
            AnyKind::Custom(_) => false,
        };
        self.form != Form::Object || !is_served_as_stored
    }

    /// Appends items of a list, each with its revision. `has_earlier_items` says whether other items come before them.
    pub(crate) fn put_items(
        &self,
        mut out: Text,
        items: &[(Revision, Bytes)],
        mut has_earlier_items: bool,
        now: jiff::Timestamp,
    ) -> Text {
        for (revision, value) in items {
            if std::mem::replace(&mut has_earlier_items, true) {
                out.put(b",");
            }
            self.put_item(&mut out, value, *revision, now);
        }
        out
    }

    /// Appends one item of a list: an object or a Table row. If the client asked for another API version than the
    /// stored one, the kind's `translation` converts the object.
    pub(crate) fn put_item(
        &self,
        out: &mut Text,
        value: &Bytes,
        revision: Revision,
        now: jiff::Timestamp,
    ) {
        match self.form {
            Form::Object if !self.needs_decoding() => out.put_object(value, revision),
            Form::Object => {
                let mut object = decode(&self.kind, value, revision);
                if let Some(translate) = self.kind.info().translation() {
                    translate(&mut object);
                    return out.put(&always::to_text(&object));
                }
                out.put_json(&object);
            }
            Form::Table => out.put_json(&self.table_row(value, revision, now)),
            Form::PartialMetadata => {
                out.put_json(&to_partial_metadata(
                    decode_stored(value, revision),
                    self.meta_version,
                ));
            }
        }
    }

    /// Appends an object that is not part of a list. In the Table form, appends a Table with one row. `has_columns`
    /// says whether the Table includes column definitions. In a watch, only the first event includes them.
    pub(crate) fn put_single(
        &self,
        out: &mut Text,
        value: &Bytes,
        revision: Revision,
        now: jiff::Timestamp,
        has_columns: bool,
    ) {
        if self.form != Form::Table {
            return self.put_item(out, value, revision, now);
        }
        let row = self.table_row(value, revision, now);
        out.put_json(&self.table(&[row], revision, has_columns));
    }

    /// Appends the object of a watch's `BOOKMARK` event. The object holds only a revision and the given annotations.
    pub(crate) fn put_bookmark(&self, out: &mut Text, revision: Revision, annotations: Value) {
        if self.form == Form::Table {
            let has_columns = false;
            return out.put_json(&self.table(&[], revision, has_columns));
        }
        let kind_info = self.kind.info();
        let (kind, api_version) = match self.form {
            Form::PartialMetadata => ("PartialObjectMetadata", self.meta_version.to_owned()),
            _ => (kind_info.kind, kind_info.api_version()),
        };
        let mut metadata = json!({"resourceVersion": revision.to_string()});
        if !annotations.is_null() {
            metadata["annotations"] = annotations;
        }
        let object = json!({"kind": kind, "apiVersion": api_version, "metadata": metadata});
        out.put(&always::to_text(&object));
    }

    /// Returns two texts: the JSON before the items of a list, which includes `metadata`, and the JSON after the items.
    pub(crate) fn list_envelope(&self, metadata: &Value) -> (String, &'static str) {
        let kind_info = self.kind.info();
        let meta = |kind: &str| (kind.to_owned(), self.meta_version.to_owned());
        let (kind, api_version) = match self.form {
            Form::Object => (kind_info.list_kind(), kind_info.api_version()),
            Form::PartialMetadata => meta("PartialObjectMetadataList"),
            Form::Table => meta("Table"),
        };
        let items_opening = if self.form == Form::Table {
            let columns = table::column_definitions(&kind_info);
            format!("\"columnDefinitions\":{columns},\"rows\":[")
        } else {
            "\"items\":[".to_owned()
        };
        let head = format!(
            "{{\"kind\":\"{kind}\",\"apiVersion\":\"{api_version}\",\"metadata\":{metadata},{items_opening}"
        );
        (head, "]}\n")
    }

    fn table_row(&self, value: &[u8], revision: Revision, now: jiff::Timestamp) -> Value {
        let object = decode(&self.kind, value, revision);
        let mut row = table::row(&self.kind.info(), &object, now, self.include_object);
        if self.include_object == IncludeObject::Metadata {
            row["object"]["apiVersion"] = self.meta_version.into();
        } else if let Some(object) = row.get_mut("object") {
            always::fill(object);
        }
        row
    }

    fn table(&self, rows: &[Value], revision: Revision, has_columns: bool) -> Value {
        let columns = has_columns.then(|| table::column_definitions(&self.kind.info()));
        json!({
            "kind": "Table",
            "apiVersion": self.meta_version,
            "metadata": {"resourceVersion": revision.to_string()},
            "columnDefinitions": columns,
            "rows": rows,
        })
    }
}

/// Decodes a stored value into the object that clients see, including the resourceVersion.
pub(crate) fn decode(kind: &AnyKind, value: &[u8], revision: Revision) -> Value {
    let mut object = decode_stored(value, revision);
    if let AnyKind::Custom(resource) = kind {
        resource.convert_for_client(&mut object);
    }
    object
}

fn decode_stored(value: &[u8], revision: Revision) -> Value {
    codec::decode(value, revision).expect("the write path stores nothing but JSON objects")
}

/// Reduces an object to its metadata, as a `PartialObjectMetadata`.
pub(crate) fn to_partial_metadata(mut object: Value, meta_version: &str) -> Value {
    json!({
        "kind": "PartialObjectMetadata",
        "apiVersion": meta_version,
        "metadata": object["metadata"].take(),
    })
}
