//! Checks the syntax of object names, labels, environment variable names and port names, and generates new names and
//! UIDs.
//!
//! Each `*_error` function returns `None` for a valid name. Otherwise it returns Kubernetes' own error text; the caller
//! only adds the path of the field.

use rand::RngCore;

/// The maximum length of a DNS-1123 label, in bytes.
const LABEL_BYTES_MAX: usize = 63;
/// The maximum length of a DNS-1123 subdomain, in bytes. Kubernetes limits only the total length, not the length of
/// each part.
const SUBDOMAIN_BYTES_MAX: usize = 253;
/// The maximum length of a name that is checked with [`path_segment_error`], in bytes. Kubernetes has no limit. Kagero needs
/// one, because an object's name appears in its URL and in the `continue` token of a list. If the URL or the token did
/// not fit into a request, the object could not be deleted or listed.
const SEGMENT_BYTES_MAX: usize = 512;
/// The maximum length of a generated name, in bytes. As in Kubernetes, a generated name must also be a valid label
/// value.
const GENERATED_BYTES_MAX: usize = 63;
/// Characters for generated names and template hashes, as in Kubernetes. Vowels and digits that look like vowels are
/// left out, so that no real words are generated.
pub const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
/// Number of characters added to `generateName`.
const SUFFIX_CHARS: usize = 5;

const LABEL_ERROR: &str = "a lowercase RFC 1123 label must consist of lower case alphanumeric characters or '-', and must \
    start and end with an alphanumeric character (e.g. 'my-name',  or '123-abc', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";
const LABEL_1035_ERROR: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an \
    alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for \
    validation is '[a-z]([-a-z0-9]*[a-z0-9])?')";
const SUBDOMAIN_ERROR: &str = "a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or \
    '.', and must start and end with an alphanumeric character (e.g. 'example.com', regex used for validation is \
    '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const QUALIFIED_ERROR: &str = "name part must consist of alphanumeric characters, '-', '_' or '.', and must start and end \
    with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is \
    '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]')";
const LABEL_VALUE_ERROR: &str = "a valid label must be an empty string or consist of alphanumeric characters, '-', '_' or \
    '.', and must start and end with an alphanumeric character (e.g. 'MyValue',  or 'my_value',  or '12345', regex \
    used for validation is '(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?')";
const ENV_NAME_ERROR: &str = "a valid environment variable name must consist only of printable ASCII characters other \
    than '='";
const CONFIG_KEY_ERROR: &str = "a valid config key must consist of alphanumeric characters, '-', '_' or '.' (e.g. \
    'key.name',  or 'KEY_NAME',  or 'key-name', regex used for validation is '[-._a-zA-Z0-9]+')";
const PORT_NAME_ERROR: &str = "must contain only alpha-numeric characters (a-z, 0-9), and hyphens (-), at least one \
    letter, no two hyphens together, none at the start or the end, and at most 15 characters";

/// An error text, `None` if the name is valid.
pub type NameError = Option<String>;
/// A function that checks a name, such as [`dns_label_error`].
pub type Rule = fn(&str) -> NameError;

/// Checks a DNS-1123 label, such as `my-name`.
pub fn dns_label_error(text: &str) -> NameError {
    if text.len() > LABEL_BYTES_MAX {
        return Some(too_long(LABEL_BYTES_MAX));
    }
    (!is_dns_label(text)).then(|| LABEL_ERROR.to_owned())
}

/// Checks a DNS-1035 label, which is a DNS-1123 label that starts with a letter. Used for names of Services.
pub fn dns_1035_label_error(text: &str) -> NameError {
    if text.len() > LABEL_BYTES_MAX {
        return Some(too_long(LABEL_BYTES_MAX));
    }
    let is_valid = is_dns_label(text) && text.starts_with(|first: char| first.is_ascii_lowercase());
    (!is_valid).then(|| LABEL_1035_ERROR.to_owned())
}

/// Checks a name that is an IP address. The address must be in canonical form, so that each address has only one name.
pub fn ip_address_error(text: &str) -> NameError {
    match text.parse::<std::net::IpAddr>() {
        Err(_) => Some("must be a valid IP address".to_owned()),
        Ok(address) if address.to_string() == text => None,
        Ok(address) => Some(format!("must be in canonical form (\"{address}\")")),
    }
}

/// Checks a DNS-1123 subdomain, such as `my.name`.
pub fn dns_subdomain_error(text: &str) -> NameError {
    if text.len() > SUBDOMAIN_BYTES_MAX {
        return Some(too_long(SUBDOMAIN_BYTES_MAX));
    }
    (!text.split('.').all(is_dns_label)).then(|| SUBDOMAIN_ERROR.to_owned())
}

/// Checks a node's name, which must be a subdomain that is also a valid value for the label `kubernetes.io/hostname`.
pub fn node_name_error(text: &str) -> NameError {
    if text.len() > LABEL_BYTES_MAX {
        return Some(too_long(LABEL_BYTES_MAX));
    }
    dns_subdomain_error(text)
}

/// Checks that a name can stand between two slashes of a URL. Used for kinds with free-form names, such as Events.
pub fn path_segment_error(text: &str) -> NameError {
    if text.len() > SEGMENT_BYTES_MAX {
        return Some(too_long(SEGMENT_BYTES_MAX));
    }
    if text == "." || text == ".." {
        return Some(format!("may not be '{text}'"));
    }
    // Kubernetes accepts control characters. Kagero refuses URLs that contain them, so an object with a control
    // character in its name could not be read or deleted.
    let forbidden_char = text
        .chars()
        .find(|c| ['/', '%'].contains(c) || c.is_control());
    forbidden_char.map(|c| format!("may not contain {c:?}"))
}

/// Checks the key of a label or an annotation, such as `app` or `example.com/app`.
pub fn qualified_name_error(text: &str) -> NameError {
    let name = match text.split_once('/') {
        None => text,
        Some((prefix, name)) => {
            if prefix.is_empty() {
                return Some("prefix part must be non-empty".to_owned());
            }
            if let Some(error) = dns_subdomain_error(prefix) {
                return Some(format!("prefix part {error}"));
            }
            name
        }
    };
    if name.is_empty() {
        return Some("name part must be non-empty".to_owned());
    }
    if name.len() > LABEL_BYTES_MAX {
        return Some(format!("name part {}", too_long(LABEL_BYTES_MAX)));
    }
    (!has_label_value_syntax(name)).then(|| QUALIFIED_ERROR.to_owned())
}

/// Checks a label's value, such as `My_value.1`. The value may be empty.
pub fn label_value_error(text: &str) -> NameError {
    if text.len() > LABEL_BYTES_MAX {
        return Some(too_long(LABEL_BYTES_MAX));
    }
    (!text.is_empty() && !has_label_value_syntax(text)).then(|| LABEL_VALUE_ERROR.to_owned())
}

/// Checks an environment variable's name. As in recent Kubernetes versions, all printable ASCII except `=` is allowed.
pub fn env_name_error(text: &str) -> NameError {
    let is_allowed = |c: char| (' '..='~').contains(&c) && c != '=';
    (text.is_empty() || !text.chars().all(is_allowed)).then(|| ENV_NAME_ERROR.to_owned())
}

/// Checks a key of a ConfigMap or a Secret.
pub fn config_key_error(text: &str) -> NameError {
    if text.len() > SUBDOMAIN_BYTES_MAX {
        return Some(too_long(SUBDOMAIN_BYTES_MAX));
    }
    if text == "." || text.starts_with("..") {
        return Some("must not be '.' or start with '..'".to_owned());
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._".contains(c);
    (text.is_empty() || !text.chars().all(is_allowed)).then(|| CONFIG_KEY_ERROR.to_owned())
}

/// Checks a port's name (an RFC 6335 service name).
pub fn port_name_error(text: &str) -> NameError {
    let is_valid = text.len() <= 15
        && is_dns_label(text)
        && text.bytes().any(|b| b.is_ascii_lowercase())
        && !text.contains("--");
    (!is_valid).then(|| PORT_NAME_ERROR.to_owned())
}

/// Whether the text has the syntax of a DNS label. The length is not checked, because a part of a subdomain may be
/// longer than a label.
fn is_dns_label(text: &str) -> bool {
    let is_alphanumeric = |b: u8| b.is_ascii_lowercase() || b.is_ascii_digit();
    has_valid_bytes(text, is_alphanumeric, b"-")
}

fn has_label_value_syntax(text: &str) -> bool {
    has_valid_bytes(text, |b| b.is_ascii_alphanumeric(), b"-_.")
}

/// Whether `is_alphanumeric` accepts every byte of the text. The `inner_bytes` are also allowed, but not as the first
/// or last byte.
fn has_valid_bytes(text: &str, is_alphanumeric: fn(u8) -> bool, inner_bytes: &[u8]) -> bool {
    let bytes = text.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else {
        return false;
    };
    is_alphanumeric(*first)
        && is_alphanumeric(*last)
        && bytes
            .iter()
            .all(|b| is_alphanumeric(*b) || inner_bytes.contains(b))
}

fn too_long(bytes_max: usize) -> String {
    format!("must be no more than {bytes_max} bytes")
}

/// Adds five random characters to `base`, which is first shortened if the result would be longer than 63 bytes.
pub fn generate(base: &str, entropy: &mut dyn RngCore) -> String {
    let mut end = base.len().min(GENERATED_BYTES_MAX - SUFFIX_CHARS);
    while !base.is_char_boundary(end) {
        end -= 1;
    }
    let mut name = base[..end].to_owned();
    for _ in 0..SUFFIX_CHARS {
        // Taking the remainder makes some characters more likely than others, but only by 2⁻²⁷.
        let index = entropy.next_u32() as usize % ALPHABET.len();
        name.push(char::from(ALPHABET[index]));
    }
    name
}

/// Adds `suffix`, which starts with `-` or `.`, to the subdomain `base`. If necessary, `base` is shortened so that the
/// result is still a valid subdomain. Kubernetes' Deployment controller shortens names in the same way.
pub fn with_suffix(base: &str, suffix: &str) -> String {
    let mut end = base.len().min(SUBDOMAIN_BYTES_MAX - suffix.len());
    while !base.is_char_boundary(end) {
        end -= 1;
    }
    let prefix = &base[..end];
    let prefix = if end < base.len() {
        prefix.trim_end_matches(['-', '.'])
    } else {
        prefix
    };
    format!("{prefix}{suffix}")
}

/// A new UID: a version 4 UUID from the given random numbers.
pub fn uid(entropy: &mut dyn RngCore) -> String {
    let mut bytes = [0; 16];
    entropy.fill_bytes(&mut bytes);
    uuid::Builder::from_random_bytes(bytes)
        .into_uuid()
        .to_string()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    fn assert_rule(rule: Rule, valid: &[&str], invalid: &[&str]) {
        for text in valid {
            assert_eq!(rule(text), None, "{text:?} should be valid");
        }
        for text in invalid {
            assert!(rule(text).is_some(), "{text:?} should be invalid");
        }
    }

    #[test]
    fn each_rule_accepts_and_rejects_the_right_names() {
        let longer_than_label = "a".repeat(64);
        let too_long_subdomain = "a.".repeat(127) + "a";
        assert_rule(
            dns_label_error,
            &["a", "a-1", "0"],
            &["", "-a", "a-", "A", "a.b", "ä", &longer_than_label],
        );
        assert_rule(
            dns_subdomain_error,
            &["a", "a.b-c.d", &longer_than_label, &"a".repeat(253)],
            &["", ".", "a.", "a..b", "A", "a_b", &too_long_subdomain],
        );
        assert_rule(
            node_name_error,
            &["n1", "pi.lan"],
            &["", "my_server", "MyPi", "a.", &longer_than_label],
        );
        assert_rule(
            path_segment_error,
            &["web.17f", "A b", "a:b", "...", &longer_than_label],
            &[".", "..", "a/b", "a%2f", "a\0", "a\n", &"a".repeat(513)],
        );
        assert_rule(
            qualified_name_error,
            &["app", "App_1.x", "example.com/app"],
            &[
                "",
                "/a",
                "a/",
                "a/b/c",
                "-a",
                "ex_ample.com/app",
                &longer_than_label,
            ],
        );
        assert_rule(
            label_value_error,
            &["", "a", "1.2_3-x"],
            &["-", "a-", "a b", &longer_than_label],
        );
        assert_rule(
            env_name_error,
            &["A", "a.b-c", "1", "A B"],
            &["", "A=B", "ä", "a\n"],
        );
        assert_rule(
            config_key_error,
            &["a", ".a", "A_b-c.d"],
            &["", ".", "..", "..a", "a/b", "a b"],
        );
        assert_rule(
            port_name_error,
            &["http", "p80", "a-b"],
            &["", "80", "a--b", "-a", "A", "sixteen-letters-"],
        );
    }

    #[test]
    fn generated_names_are_valid_labels_and_the_same_seed_gives_the_same_name() {
        let generate_name = |base: &str| generate(base, &mut StdRng::seed_from_u64(7));
        assert_eq!(generate_name("web-"), generate_name("web-"));
        assert_eq!(generate_name("web-").len(), 9);
        assert_eq!(generate_name(&"x".repeat(80)).len(), 63);
        assert_eq!(dns_label_error(&generate_name("web-")), None);
        assert!(generate("ä".repeat(40).as_str(), &mut StdRng::seed_from_u64(7)).len() <= 63);
    }

    #[test]
    fn a_subdomain_stays_valid_when_a_suffix_is_added() {
        assert_eq!(with_suffix("web", "-5d9"), "web-5d9");
        for text in ["a", "a-", "a.", "a.-"] {
            for length in 1..=SUBDOMAIN_BYTES_MAX {
                let base = text.repeat(length)[..length].to_owned();
                if dns_subdomain_error(&base).is_some() {
                    continue;
                }
                for suffix in ["-5d9c7b8f4d", ".18a0b1c2d3e4f506"] {
                    let name = with_suffix(&base, suffix);
                    assert_eq!(dns_subdomain_error(&name), None, "{name}");
                    assert!(name.ends_with(suffix));
                }
            }
        }
    }

    #[test]
    fn uids_are_version_4() {
        let uid = uid(&mut StdRng::seed_from_u64(1));
        assert_eq!(uuid::Uuid::parse_str(&uid).unwrap().get_version_num(), 4);
    }
}
