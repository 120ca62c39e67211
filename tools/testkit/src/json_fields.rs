//! Lists the fields of a JSON document, or all fields that a JSON Schema allows, as paths such as `hosts[].name`.
//!
//! In a path, `[]` stands for each item of an array, and `*` for keys that are data.

use crate::pinned::Names;
use serde_json::Value;

/// The path of the field `name` in the JSON object at `parent`, which is empty for the root.
pub fn join(parent: &str, name: &str) -> String {
    if parent.is_empty() { name.to_owned() } else { format!("{parent}.{name}") }
}

/// The paths of all fields in `json`, which is at `path`. `has_data_keys` selects the objects whose keys become `*`.
pub fn fields(json: &Value, path: &str, has_data_keys: &dyn Fn(&str) -> bool) -> Names {
    let mut names = Names::new();
    for item in json.as_array().into_iter().flatten() {
        names.extend(fields(item, &format!("{path}[]"), has_data_keys));
    }

    for (key, value) in json.as_object().into_iter().flatten() {
        let path = join(path, if has_data_keys(path) { "*" } else { key });
        names.extend(fields(value, &path, has_data_keys));
        names.insert(path);
    }
    names
}

/// The paths of all fields that a serialized `T` can have. `map_keys` returns the keys of the map at a path.
/// A recursive type is expanded only once.
pub fn declared_fields<T: schemars::JsonSchema>(map_keys: &dyn Fn(&str) -> Names) -> Names {
    let mut settings = schemars::generate::SchemaSettings::default().for_serialize();
    settings.inline_subschemas = true;

    let schema = settings.into_generator().into_root_schema_for::<T>();
    schema_fields(schema.as_value(), "", map_keys)
}

/// The serialized names of the unit variants of `T`.
pub fn variant_names<T: schemars::JsonSchema>() -> Names {
    let schema = schemars::schema_for!(T).to_value();

    // Each documented variant has a subschema with `const`. The others share a list.
    let mut names = Names::new();
    for subschema in schema["oneOf"].as_array().into_iter().flatten().chain([&schema]) {
        let values = subschema["enum"].as_array().into_iter().flatten().chain(subschema.get("const"));
        names.extend(values.filter_map(Value::as_str).map(str::to_owned));
    }
    names
}

fn schema_fields(schema: &Value, path: &str, map_keys: &dyn Fn(&str) -> Names) -> Names {
    let mut names = Names::new();
    for keyword in ["allOf", "anyOf", "oneOf"] {
        for subschema in schema[keyword].as_array().into_iter().flatten() {
            names.extend(schema_fields(subschema, path, map_keys));
        }
    }

    let tuple_items = schema["prefixItems"].as_array().into_iter().flatten();
    for item in tuple_items.chain(schema.get("items")) {
        names.extend(schema_fields(item, &format!("{path}[]"), map_keys));
    }

    let mut add_field = |name: &str, value: &Value| {
        let path = join(path, name);
        names.extend(schema_fields(value, &path, map_keys));
        names.insert(path);
    };
    for (name, value) in schema["properties"].as_object().into_iter().flatten() {
        add_field(name, value);
    }
    if let Some(value) = map_values(schema) {
        for key in map_keys(path) {
            add_field(&key, value);
        }
    }
    names
}

/// The schema of the values, if `schema` describes a map.
fn map_values(schema: &Value) -> Option<&Value> {
    if let Some(patterns) = schema["patternProperties"].as_object() {
        return patterns.values().next();
    }
    schema.get("additionalProperties").filter(|values| **values != Value::Bool(false))
}
