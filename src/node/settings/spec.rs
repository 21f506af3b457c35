//! The words in which `table.rs` is written: [`Spec`] describes a value, and [`settings!`] makes the table and the struct.

use clap::builder::TypedValueParser;
use clap::{Arg, ArgAction, ArgMatches};

use crate::row::{Group, Roles, Row, Scope};

/// How a value of the type `T` is written and read.
pub(crate) struct Spec<T> {
    pub flag: Arg,
    pub read: fn(&ArgMatches, &str) -> T,
    pub facts: Facts,
}

/// What a [`Spec`] adds to its [`Row`], whose fields have the same names.
#[derive(Default)]
pub(crate) struct Facts {
    default: Option<&'static str>,
    computed_default: Option<&'static str>,
    requires: Option<&'static str>,
    in_tenants: InTenants,
    is_secret: bool,
    needs_secret: bool,
    fixed: Option<&'static str>,
    normalise: Option<fn(&str) -> String>,
}

#[derive(Default)]
enum InTenants {
    #[default]
    ByScopeAndRoles,
    OnlyMembers,
    Refused,
}

/// A flag without a value, which is `true` or `false` in a file or a variable.
pub(crate) fn switch() -> Spec<bool> {
    Spec::new(
        Arg::default().action(ArgAction::SetTrue),
        ArgMatches::get_flag,
    )
}

/// A value that has a default.
pub(crate) fn one<P>(value_name: &'static str, parser: P, default: &'static str) -> Spec<P::Value>
where
    P: TypedValueParser,
{
    let mut spec = Spec::new(flag(value_name, parser), |matches, id| {
        let value = matches.get_one::<P::Value>(id);
        value.expect("the flag has a default").clone()
    });
    spec.facts.default = Some(default);
    spec
}

/// A value that may be missing.
pub(crate) fn optional<P>(value_name: &'static str, parser: P) -> Spec<Option<P::Value>>
where
    P: TypedValueParser,
{
    Spec::new(flag(value_name, parser), |matches, id| {
        matches.get_one(id).cloned()
    })
}

/// Values between commas. The flag may be repeated.
pub(crate) fn list<P>(value_name: &'static str, parser: P) -> Spec<Vec<P::Value>>
where
    P: TypedValueParser,
{
    let flag = flag(value_name, parser).action(ArgAction::Append);
    Spec::new(flag.value_delimiter(','), |matches, id| {
        matches
            .get_many(id)
            .into_iter()
            .flatten()
            .cloned()
            .collect()
    })
}

/// A [`list`] whose order means nothing.
pub(crate) fn set<P>(value_name: &'static str, parser: P) -> Spec<Vec<P::Value>>
where
    P: TypedValueParser,
{
    list(value_name, parser).compared_as(|text| {
        let mut items: Vec<_> = text.split(',').collect();
        items.sort_unstable();
        items.join(",")
    })
}

fn flag(value_name: &'static str, parser: impl TypedValueParser) -> Arg {
    Arg::default()
        .action(ArgAction::Set)
        .value_name(value_name)
        .value_parser(parser)
}

impl<T> Spec<Vec<T>> {
    pub fn default(mut self, text: &'static str) -> Self {
        self.facts.default = Some(text);
        self
    }
}

impl<T> Spec<T> {
    fn new(flag: Arg, read: fn(&ArgMatches, &str) -> T) -> Self {
        let facts = Facts::default();
        Self { flag, read, facts }
    }

    /// Says in words what applies without a value.
    pub fn otherwise(mut self, words: &'static str) -> Self {
        self.facts.computed_default = Some(words);
        self
    }

    /// It can only be given together with the setting in this field.
    pub fn requires(mut self, field: &'static str) -> Self {
        self.facts.requires = Some(field);
        self
    }

    pub fn secret(mut self) -> Self {
        self.facts.is_secret = true;
        self
    }

    pub fn needs_secret(mut self) -> Self {
        self.facts.needs_secret = true;
        self
    }

    pub fn fixed(mut self, reason: &'static str) -> Self {
        self.facts.fixed = Some(reason);
        self
    }

    pub fn not_for_tenants(mut self) -> Self {
        self.facts.in_tenants = InTenants::Refused;
        self
    }

    /// A tenant's value suits pods of the host, and not the machines that join the tenant.
    pub fn only_for_a_tenants_members(mut self) -> Self {
        self.facts.in_tenants = InTenants::OnlyMembers;
        self
    }

    pub fn compared_as(mut self, normalise: fn(&str) -> String) -> Self {
        self.facts.normalise = Some(normalise);
        self
    }

    pub fn may_begin_with_hyphen(mut self) -> Self {
        self.flag = self.flag.allow_hyphen_values(true);
        self
    }

    pub fn hidden(mut self) -> Self {
        self.flag = self.flag.hide(true);
        self
    }
}

impl Facts {
    /// The texts are leaked, because clap keeps them. The table is made only once.
    pub fn into_row(
        self,
        (id, help): (&'static str, &'static str),
        (group, scope, roles): (Group, Scope, Roles),
        value_flag: fn() -> Arg,
        values_are_equal: fn(&ArgMatches, &ArgMatches) -> bool,
    ) -> Row {
        let is_pods_own =
            matches!(scope, Scope::Identity | Scope::Machine) && roles != Roles::Workers;
        Row {
            name: id.replace('_', "-").leak(),
            default: self.default,
            help: help.trim(),
            group,
            scope,
            roles,
            in_tenants: match self.in_tenants {
                InTenants::ByScopeAndRoles => (!is_pods_own).then_some(roles),
                InTenants::OnlyMembers => Some(Roles::Members),
                InTenants::Refused => None,
            },
            is_secret: self.is_secret,
            needs_secret: self.needs_secret,
            fixed: self.fixed,
            computed_default: self.computed_default,
            requires: self.requires,
            id,
            variable: format!("KAGERO_{}", id.to_uppercase()).leak(),
            value_flag,
            normalise: self.normalise.unwrap_or(str::to_owned),
            values_are_equal,
        }
    }
}

/// Defines `Settings` and `TABLE`. Each row is its help as a doc comment, and `FIELD: TYPE, SCOPE, ROLES = SPEC;`.
macro_rules! settings {
    ($($group:ident {
        $($(#[doc = $help:literal])+ $field:ident: $type:ty, $scope:ident, $roles:ident = $spec:expr;)+
    })+) => {
        /// The value of each setting.
        #[derive(Clone)]
        #[allow(clippy::struct_excessive_bools, reason = "each is a setting")]
        pub struct Settings {
            $($($(#[doc = $help])+ pub $field: $type,)+)+
            pub(crate) given: crate::Given,
        }

        struct Specs;

        impl Specs {
            $($(fn $field() -> crate::spec::Spec<$type> {
                $spec
            })+)+
        }

        impl Settings {
            /// `matches` must be of a command that has all flags of the table.
            pub(crate) fn read(matches: &clap::ArgMatches) -> Self {
                Self {
                    $($($field: (Specs::$field().read)(matches, stringify!($field)),)+)+
                    given: crate::given_in(matches),
                }
            }
        }

        /// All settings, in the order of the help.
        pub static TABLE: std::sync::LazyLock<Vec<crate::Row>> = std::sync::LazyLock::new(|| {
            vec![$($(Specs::$field().facts.into_row(
                (stringify!($field), concat!($($help),+)),
                (crate::Group::$group, crate::Scope::$scope, crate::Roles::$roles),
                || Specs::$field().flag,
                |one, other| {
                    let (read, id) = (Specs::$field().read, stringify!($field));
                    read(one, id) == read(other, id)
                },
            ),)+)+]
        });
    };
}
pub(crate) use settings;
