//! Reads the user's name and groups from the subject of a certificate or of a certificate request.

use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::name::Name;

pub(crate) const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");
pub(crate) const ORGANISATION: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.10");

/// The values of one attribute of a certificate's subject. Values that are not UTF-8 are left out.
pub(crate) fn attribute_values(subject: &Name, oid: ObjectIdentifier) -> Vec<String> {
    let parts = subject.iter().filter(|part| part.oid == oid);
    let values = parts.filter_map(|part| String::from_utf8(part.value.value().to_vec()).ok());
    values.collect()
}
