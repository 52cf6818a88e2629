//! What a command wants of one object. It does no I/O.

use super::{Key, Object};
use protocol::attributes::{Attributes, is_temporary};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

pub(crate) type Goals = BTreeMap<Key, Goal>;

#[derive(Clone, Debug)]
pub(crate) enum Goal {
    Exact(Object),
    /// As in a cluster file, which is complete except for the fields that operators change in an incident.
    Listed {
        object: Object,
        /// The replica groups that get the object. Empty means all.
        broker_names: Vec<String>,
    },
    Edit(Edit),
    Absent,
}

/// A change of some fields of a topic or group.
#[derive(Clone, Debug)]
pub(crate) struct Edit {
    /// The named fields, over the command's defaults.
    pub(crate) initial: Object,
    named: Vec<String>,
    /// Each key begins with `+` or `-`.
    pub(crate) attributes: Attributes,
    /// The bits of a topic's `topicSysFlag` that stay although the field is named, because each has its own option.
    pub(crate) kept_flags: i32,
}

impl Edit {
    /// `request` is a topic or group whose attributes are edits. Its fields that are not `named` are only defaults.
    pub(crate) fn new(request: Object, named: impl IntoIterator<Item = impl Into<String>>) -> Edit {
        let named = named.into_iter().map(Into::into);
        Edit {
            named: named.filter(|field| field != "attributes").collect(),
            attributes: request.attributes().cloned().unwrap_or_default(),
            kept_flags: 0,
            initial: request.with_attributes(Attributes::new()),
        }
    }

    /// `given` is an object with a field for each of a command's options, which is null if the option is omitted.
    pub(crate) fn of_options(defaults: &Object, given: Value, attributes: &[(String, String)]) -> Edit {
        let mut given: Map<String, Value> = serde_json::from_value(given).expect("the options are an object");
        given.retain(|_field, value| !value.is_null());
        let mut fields = defaults.fields();
        fields.extend(given.clone());
        let request = with_fields(defaults, fields).with_attributes(attributes.iter().cloned().collect());
        Edit::new(request, given.keys())
    }

    pub(crate) fn names(&self, field: &str) -> bool {
        self.named.iter().any(|named| named == field)
    }

    fn applied_to(&self, base: &Object) -> Object {
        let (mut fields, mut values) = (base.fields(), self.initial.fields());
        for name in &self.named {
            fields.insert(name.clone(), values.remove(name).unwrap_or_default());
        }
        let mut attributes = base.attributes().cloned().unwrap_or_default();
        for (edit, value) in &self.attributes {
            if let Some(key) = edit.strip_prefix('+') {
                attributes.insert(key.to_owned(), value.clone());
            } else if let Some(key) = edit.strip_prefix('-') {
                attributes.remove(key);
            }
        }
        let mut edited = with_fields(base, fields).with_attributes(attributes);
        if let (Object::Topic(edited), Object::Topic(base)) = (&mut edited, base) {
            edited.topic_sys_flag |= base.topic_sys_flag & self.kept_flags;
        }
        edited
    }
}

fn with_fields(like: &Object, fields: Map<String, Value>) -> Object {
    let object = match like {
        Object::Topic(_) => serde_json::from_value(fields.into()).map(Object::Topic),
        Object::Group(_) => serde_json::from_value(fields.into()).map(Object::Group),
        _ => unreachable!("only topics and groups are edited"),
    };
    object.expect("each field comes from an object of this type")
}

impl Goal {
    /// The object that a broker should have. `base` is its own, or that of another broker if it has none.
    pub(crate) fn resolve(&self, base: Option<&Object>) -> Option<Object> {
        match self {
            Goal::Exact(object) => Some(object.clone()),
            Goal::Listed { object, .. } => Some(completed(object.clone(), base)),
            Goal::Edit(edit) => Some(edit.applied_to(base.unwrap_or(&edit.initial))),
            Goal::Absent => None,
        }
    }

    pub(crate) fn is_limited(&self) -> bool {
        matches!(self, Goal::Listed { broker_names, .. } if !broker_names.is_empty())
    }

    pub(crate) fn applies_to(&self, broker_name: &str) -> bool {
        match self {
            Goal::Listed { broker_names, .. } => {
                broker_names.is_empty() || broker_names.iter().any(|name| name == broker_name)
            }
            _ => true,
        }
    }
}

/// Adds the fields that a cluster file does not decide.
fn completed(mut listed: Object, base: Option<&Object>) -> Object {
    match (&mut listed, base) {
        (Object::Group(group), Some(Object::Group(base))) => {
            group.consume_enable = base.consume_enable;
            let temporary = base.attributes.clone().into_iter();
            group
                .attributes
                .extend(temporary.filter(|(key, _value)| is_temporary(key)));
            group.subscription_data_set.clone_from(&base.subscription_data_set);
        }
        (Object::User(user), Some(Object::User(base))) => {
            user.info.password.clone_from(&base.info.password);
            user.info.user_status = user.info.user_status.take().or_else(|| base.info.user_status.clone());
        }
        _ => {}
    }
    listed
}
