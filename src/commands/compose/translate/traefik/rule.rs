//! Traefik's rules that consist of `Host`, `Path`, `PathPrefix`, `&&`, `||` and brackets.

use crate::translate::sites::is_host;

/// More would not be written by hand.
const RULE_BYTES_MAX: usize = 2_000;
const PLACES_MAX: usize = 100;

/// A host with a path. While a rule is read, either may be empty.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Place {
    pub host: String,
    pub path: String,
    pub is_exact: bool,
}

/// The places that the rule matches; `None` if it says anything else.
pub fn parse(rule: &str) -> Option<Vec<Place>> {
    let mut rest = Some(rule).filter(|rule| rule.len() <= RULE_BYTES_MAX)?;
    let mut places = any_of(&mut rest)?;
    for place in places.iter_mut().filter(|place| place.path.is_empty()) {
        place.path.push('/');
    }
    (rest.trim().is_empty() && places.iter().all(|place| is_host(&place.host))).then_some(places)
}

fn take(rest: &mut &str, sign: &str) -> bool {
    let after = rest.trim_start().strip_prefix(sign);
    *rest = after.unwrap_or(rest);
    after.is_some()
}

fn any_of(rest: &mut &str) -> Option<Vec<Place>> {
    let mut places = all_of(rest)?;
    while take(rest, "||") {
        places.extend(all_of(rest)?);
    }
    Some(places)
}

fn all_of(rest: &mut &str) -> Option<Vec<Place>> {
    let mut places = matcher(rest)?;
    while take(rest, "&&") {
        let others = matcher(rest).filter(|others| others.len() * places.len() <= PLACES_MAX)?;
        let pairs = places
            .iter()
            .flat_map(|one| others.iter().map(|it| both(one, it)));
        places = pairs.collect::<Option<_>>()?;
    }
    Some(places)
}

fn both(one: &Place, other: &Place) -> Option<Place> {
    let join = |one: &str, other: &str| {
        (one.is_empty() || other.is_empty()).then(|| format!("{one}{other}"))
    };
    Some(Place {
        host: join(&one.host, &other.host)?,
        path: join(&one.path, &other.path)?,
        is_exact: one.is_exact || other.is_exact,
    })
}

fn matcher(rest: &mut &str) -> Option<Vec<Place>> {
    if take(rest, "(") {
        return any_of(rest).filter(|_| take(rest, ")"));
    }
    let mut names = ["Host(", "Path(", "PathPrefix("].into_iter();
    let name = names.find(|name| take(rest, name))?;
    let mut places = Vec::new();
    loop {
        let quote = ["`", "\""].into_iter().find(|quote| take(rest, quote))?;
        let (value, after) = rest.split_once(quote)?;
        *rest = after;
        let mut place = Place::default();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/-_.~".contains(&byte);
        match name {
            "Host(" if value.is_empty() => return None,
            "Host(" => place.host = value.to_ascii_lowercase(),
            _ if value.starts_with('/') && value.bytes().all(is_plain) => {
                (place.path, place.is_exact) = (value.to_owned(), name == "Path(");
            }
            _ => return None,
        }
        places.push(place);
        if !take(rest, ",") {
            return take(rest, ")").then_some(places);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_hosts_and_paths_are_understood() {
        let read = |rule: &str| {
            let shown = |place: Place| format!("{}{}", place.host, place.path);
            parse(rule).map(|places| places.into_iter().map(shown).collect::<Vec<_>>().join(" "))
        };
        for (rule, expected) in [
            ("Host(`A.test`)", "a.test/"),
            ("Host(`a.test`, \"b.test\")", "a.test/ b.test/"),
            (
                "(Host(`a.test`) || Host(`b.test`)) && PathPrefix(`/api`)",
                "a.test/api b.test/api",
            ),
            (
                "Host(`a.test`) && Path(`/x`) || Host(`b.test`)",
                "a.test/x b.test/",
            ),
        ] {
            assert_eq!(read(rule).as_deref(), Some(expected));
        }
        for rule in [
            "Host(`a.test`) && ClientIP(`10.0.0.0/8`)",
            "Host(`a.test`) && !PathPrefix(`/admin`)",
            "Host(`a.test`) || PathPrefix(`/x`)",
            "Host(`a.test`) && Host(`b.test`)",
            "Host(`a.test`) && Path(`/{id}`)",
            "Host(`app.`)",
            "Host(`a.test`))",
            "HostRegexp(`.+`)",
        ] {
            assert_eq!(read(rule), None, "{rule}");
        }
    }
}
