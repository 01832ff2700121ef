//! The attributes of resources, which are derived from the JSON Schemas of the API's types.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::Value;
use tf_provider::schema::{
    Attribute, AttributeConstraint, AttributeType, Block, Description, NestedBlock, Schema,
};

pub(crate) type Fields = BTreeMap<String, Field>;

#[derive(Clone, Debug)]
pub(crate) struct Field {
    pub(crate) shape: Shape,
    pub(crate) role: Role,
    pub(crate) on_change: OnChange,
    description: String,
    is_secret: bool,
}

#[derive(Clone, Debug)]
pub(crate) enum Shape {
    Text,
    Number,
    Flag,
    /// Texts by name.
    Map,
    List(Box<Shape>),
    Set(Box<Shape>),
    Object(Fields),
}

/// What it means if a configuration leaves an attribute out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Required,
    /// It gets its default, and then stays as it is.
    Optional,
    /// It has no value.
    Nullable,
    /// It cannot be given.
    Output,
}

/// What happens if an attribute differs from its configuration. Only an output with `Update` can
/// follow the update of another attribute.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnChange {
    Update,
    Replace,
    /// Like `Replace`. The API never shows it, so an imported object has any value.
    ReplaceUnlessImported,
    /// Nothing: it only counts for a new object.
    Ignore,
}

impl Field {
    pub(crate) fn new(shape: Shape, role: Role, description: &str) -> Self {
        let description = description.to_owned();
        Self { shape, role, on_change: OnChange::Update, description, is_secret: false }
    }

    pub(crate) fn secret(self) -> Self {
        Self { is_secret: true, ..self }
    }

    /// Makes a list ignore the order of its items.
    pub(crate) fn ignore_order(&mut self) {
        if let Shape::List(item) = &self.shape {
            self.shape = Shape::Set(item.clone());
        }
    }

    /// Makes an attribute that is left out of its objects mean that it has no value.
    pub(crate) fn make_exact(&mut self) {
        for field in self.shape.nested().filter(|field| field.role == Role::Optional) {
            field.role = Role::Nullable;
        }
    }

    pub(crate) fn make_output(&mut self) {
        self.role = Role::Output;
        self.shape.nested().for_each(Self::make_output);
    }

    /// Whether a configuration gives it as blocks. The attributes of a plain object could not be
    /// left out.
    pub(crate) fn is_block(&self) -> bool {
        self.role != Role::Output && self.shape.fields().is_some()
    }

    fn to_block(&self) -> Option<NestedBlock> {
        let block = to_block(&self.description, self.shape.fields()?);
        Some(match self.shape {
            Shape::List(_) => NestedBlock::List(block),
            Shape::Set(_) => NestedBlock::Set(block),
            _ => NestedBlock::Optional(block),
        })
    }

    fn to_attribute(&self) -> Attribute {
        Attribute {
            attr_type: self.shape.to_type(),
            description: Description::markdown(&self.description),
            constraint: match self.role {
                Role::Required => AttributeConstraint::Required,
                Role::Optional => AttributeConstraint::OptionalComputed,
                Role::Nullable => AttributeConstraint::Optional,
                Role::Output => AttributeConstraint::Computed,
            },
            sensitive: self.is_secret,
            deprecated: false,
        }
    }
}

impl Shape {
    fn from_schema(schema: &Value) -> Self {
        // These are an enum's variants, or a type and null.
        if let Some(first) = schema["anyOf"].get(0).or(schema["oneOf"].get(0)) {
            return Self::from_schema(first);
        }
        match schema["type"].as_str().or(schema["type"][0].as_str()) {
            Some("string") => Self::Text,
            Some("integer" | "number") => Self::Number,
            Some("boolean") => Self::Flag,
            Some("array") => Self::List(Box::new(Self::from_schema(&schema["items"]))),
            Some("object") if schema["properties"].is_null() => Self::Map,
            Some("object") => Self::Object(properties(schema)),
            _ => panic!("no attribute has the type {schema}"),
        }
    }

    /// The fields of the object, or of the objects in the list.
    pub(crate) fn fields(&self) -> Option<&Fields> {
        match self {
            Self::Object(fields) => Some(fields),
            Self::List(item) | Self::Set(item) => item.fields(),
            Self::Text | Self::Number | Self::Flag | Self::Map => None,
        }
    }

    pub(crate) fn fields_mut(&mut self) -> Option<&mut Fields> {
        match self {
            Self::Object(fields) => Some(fields),
            Self::List(item) | Self::Set(item) => item.fields_mut(),
            Self::Text | Self::Number | Self::Flag | Self::Map => None,
        }
    }

    fn nested(&mut self) -> impl Iterator<Item = &mut Field> {
        self.fields_mut().into_iter().flat_map(|fields| fields.values_mut())
    }

    fn to_type(&self) -> AttributeType {
        match self {
            Self::Text => AttributeType::String,
            Self::Number => AttributeType::Number,
            Self::Flag => AttributeType::Bool,
            Self::Map => AttributeType::Map(Box::new(AttributeType::String)),
            Self::Object(fields) => {
                let types =
                    fields.iter().map(|(name, field)| (name.clone(), field.shape.to_type()));
                AttributeType::Object(types.collect())
            }
            Self::List(item) => AttributeType::List(Box::new(item.to_type())),
            Self::Set(item) => AttributeType::Set(Box::new(item.to_type())),
        }
    }
}

/// The fields of a type of the API.
pub(crate) fn fields_of<T: JsonSchema>() -> Fields {
    let settings = SchemaSettings::default().with(|settings| settings.inline_subschemas = true);
    properties(settings.into_generator().into_root_schema_for::<T>().as_value())
}

fn properties(schema: &Value) -> Fields {
    let required = schema["required"].as_array().map_or(&[][..], Vec::as_slice);
    let to_field = |(name, schema): (&String, &Value)| {
        let is_required = required.iter().any(|other| other == name.as_str());
        let role = if is_required { Role::Required } else { Role::Optional };
        let description = schema["description"].as_str().unwrap_or_default();
        (name.clone(), Field::new(Shape::from_schema(schema), role, description))
    };
    schema["properties"].as_object().into_iter().flatten().map(to_field).collect()
}

/// Each block is one item of its list. OpenTofu reserves the name `connection`.
pub(crate) fn block_name(field: &str) -> &str {
    if field == "connections" { "group_connection" } else { field.trim_end_matches('s') }
}

fn to_block(description: &str, fields: &Fields) -> Block {
    let mut block = Block { description: Description::markdown(description), ..Block::default() };
    for (name, field) in fields {
        if field.is_block() {
            block
                .blocks
                .extend(field.to_block().map(|nested| (block_name(name).to_owned(), nested)));
        } else {
            block.attributes.insert(name.clone(), field.to_attribute());
        }
    }
    block
}

pub(crate) fn to_schema(description: &str, fields: &Fields) -> Schema {
    Schema { version: 1, block: to_block(description, fields) }
}
