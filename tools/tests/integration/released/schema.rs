//! Derives the JSON fields of a report from the declarations of its `Serialize` types.
//!
//! No run can produce all fields: some need a RAID or a PCIe controller, and others a stall or an overloaded load
//! generator. The types are private to their programs, so this module reads their source, as rustfmt formats it.
//!
//! **Invariant**: a type or a `serde` attribute that this module does not understand fails the test.

use super::{Names, join};
use crate::tidy::rules::rust_files;
use std::fs;
use std::path::{Path, PathBuf};

/// Types whose JSON has no fields. The same holds for numbers, strings, tuples and enums.
const SCALARS: [&str; 4] = ["String", "PathBuf", "IpAddr", "SocketAddr"];
/// The `serde` attributes that are handled here or have no effect on the names in the output.
const ATTRIBUTES: &str =
    "rename rename_all flatten skip into default alias other try_from deserialize_with skip_serializing_if";

/// The source files that declare the reports, without their comments and tests.
pub(super) struct Sources(Vec<(PathBuf, String)>);

/// A struct, an enum or a type alias.
struct Declaration<'a> {
    file: &'a Path,
    attributes: &'a str,
    keyword: &'a str,
    /// Everything after the name.
    body: &'a str,
}

/// The value of the `serde` attribute `key`, which is empty for a flag.
fn attribute<'a>(attributes: &'a str, key: &str) -> Option<&'a str> {
    let mut found = None;
    for mut rest in attributes.split("#[serde(").skip(1).map(|list| list.split(")]").next().unwrap()) {
        while !rest.is_empty() {
            let (name, after) = rest.split_at(rest.find([' ', ',']).unwrap_or(rest.len()));
            assert!(ATTRIBUTES.split(' ').any(|known| known == name), "unsupported attribute: {attributes}");
            let (value, after) = after.strip_prefix(" = \"").and_then(|it| it.split_once('"')).unwrap_or(("", after));
            found = found.or((name == key).then_some(value));
            rest = after.trim_start_matches([',', ' ']);
        }
    }
    found
}

impl<'a> Declaration<'a> {
    /// The JSON name and the type of each field or variant. A flattened field has no name.
    fn members(&self) -> Vec<(Option<String>, &'a str)> {
        let mut members = Vec::new();
        for member in self.body.split_inclusive(",\n").filter_map(|member| member.strip_suffix(",\n")) {
            let (attributes, line) = member.rsplit_once('\n').unwrap_or(("", member));
            let (name, of_type) = line.split_once(": ").unwrap_or((line, ""));
            let name = name.rsplit(' ').next().unwrap();
            let name = attribute(attributes, "rename").map_or_else(|| self.change_case(name), str::to_owned);
            if attribute(attributes, "skip").is_none() {
                members.push((attribute(attributes, "flatten").is_none().then_some(name), of_type));
            }
        }
        members
    }

    fn change_case(&self, name: &str) -> String {
        let replace = |from: fn(char) -> String, to: fn(char) -> String| {
            ('a'..='z').fold(name.to_owned(), |name, letter| name.replace(&from(letter), &to(letter)))
        };
        let (snake, camel) = (|letter| format!("_{letter}"), |letter: char| letter.to_uppercase().to_string());
        match attribute(self.attributes, "rename_all") {
            None => name.to_owned(),
            Some("camelCase") => replace(snake, camel),
            Some("snake_case") => replace(camel, snake).trim_start_matches('_').to_owned(),
            Some(other) => panic!("{}: unsupported case {other}", self.file.display()),
        }
    }
}

impl Sources {
    pub(super) fn read() -> Sources {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
        let files = ["bench/src", "bench/measure/src", "engine/src/disk", "tools/lab/src"]
            .map(|dir| rust_files(&root.join(dir)).unwrap());
        let read = |file: PathBuf| {
            let text = fs::read_to_string(&file).unwrap();
            let code = text
                .split_inclusive('\n')
                .take_while(|line| *line != "mod tests {\n")
                .filter(|line| !line.trim_start().starts_with("//"));
            text.contains("Serialize").then(|| (file.strip_prefix(root).unwrap().to_owned(), code.collect()))
        };
        Sources(files.into_iter().flatten().filter_map(read).collect())
    }

    /// The items of the only constant array of strings with this name below `dir`.
    pub(super) fn strings(&self, dir: &str, name: &str) -> Names {
        let head = format!("const {name}: [&str;");
        let files = self.0.iter().filter(|(file, _)| file.starts_with(dir));
        let found: Vec<_> = files.filter_map(|(_, code)| code.split_once(&head)?.1.split_once("];")).collect();
        let [(items, _)] = found[..] else { panic!("{} constants are named {name}", found.len()) };
        items.split('"').skip(1).step_by(2).map(str::to_owned).collect()
    }

    /// Finds the serializable type that the file `user` calls `name`.
    fn find(&self, name: &str, user: &Path) -> Declaration<'_> {
        let mut found = Vec::new();
        for keyword in ["struct", "enum", "type"] {
            let head = format!("{keyword} {name}");
            for (file, code) in self.0.iter().filter(|(_, code)| code.contains(&head)) {
                for (at, _) in code.match_indices(&head) {
                    let (attributes, rest) = (code[..at].rsplit("\n\n").next().unwrap(), &code[at + head.len()..]);
                    if rest.starts_with([' ', '(']) && (keyword == "type" || attributes.contains("Serialize")) {
                        let end = if rest.starts_with(" {") { "}\n" } else { ";\n" };
                        found.push(Declaration { file, attributes, keyword, body: rest.split(end).next().unwrap() });
                    }
                }
            }
        }
        // If several types have the name, it means the one that is closest to the imported module, or else to the file.
        let code = self.0.iter().find(|(file, _)| file == user).map_or("", |(_, code)| code);
        let src = user.ancestors().find(|dir| dir.ends_with("src")).unwrap();
        let imported = |prefix: &str, src: &Path| {
            let mut imports = code.split(prefix).skip(1).map(|import| import.split(';').next().unwrap());
            let import =
                imports.find(|import| import.split(|c: char| !c.is_alphanumeric()).any(|word| word == name))?;
            Some(src.join(import.replace("::", "/")))
        };
        let near = imported("use crate::", src)
            .or_else(|| imported("use corral_measure::", Path::new("bench/measure/src")))
            .unwrap_or_else(|| user.with_extension(""));
        let closeness =
            |it: &Declaration<'_>| it.file.with_extension("").iter().zip(&near).take_while(|(a, b)| a == b).count();
        let best = found.iter().map(closeness).max();
        found.retain(|it| Some(closeness(it)) == best);
        assert!(found.len() == 1, "{}: {} serializable types match {name}", user.display(), found.len());
        found.remove(0)
    }

    /// The paths of all fields that a value at `path` can have, if `file` declares it with the type `of_type`. `keys`
    /// returns the keys of the map with string keys at a path.
    pub(super) fn fields(&self, file: &Path, of_type: &str, path: &str, keys: &dyn Fn(&str) -> Names) -> Names {
        let field = |file: &Path, of_type: &str, name: &str| {
            let path = join(path, name);
            self.fields(file, of_type, &path, keys).into_iter().chain([path]).collect::<Names>()
        };
        if let Some((item, _)) = of_type.strip_prefix('[').and_then(|array| array.split_once(';')) {
            return self.fields(file, item, &format!("{path}[]"), keys);
        }
        if !of_type.starts_with(char::is_uppercase) && !of_type.contains("::") || SCALARS.contains(&of_type) {
            return Names::new();
        }
        match of_type.strip_suffix('>').and_then(|generic| generic.split_once('<')) {
            Some(("Option" | "Box", inner)) => return self.fields(file, inner, path, keys),
            Some(("Vec" | "BTreeSet", item)) => return self.fields(file, item, &format!("{path}[]"), keys),
            Some(("Map", "String, Value")) => return keys(path).iter().map(|key| join(path, key)).collect(),
            Some(("BTreeMap", entry)) => {
                let (key, value) = entry.split_once(", ").unwrap();
                let keys = match key {
                    "String" | "u64" => keys(path),
                    _ => self.find(key, file).members().into_iter().filter_map(|(name, _)| name).collect(),
                };
                return keys.iter().flat_map(|key| field(file, value, key)).collect();
            }
            _ => {}
        }
        let found = self.find(of_type, file);
        if let Some(other) = attribute(found.attributes, "into").or(found.body.strip_prefix(" = ")) {
            return self.fields(found.file, other, path, keys);
        }
        if found.keyword == "enum" {
            assert!(!found.body.contains("),"), "{of_type} has variants with data");
            assert!(!found.body.contains("},"), "{of_type} has variants with data");
            return Names::new();
        }
        assert!(found.body.starts_with(" {"), "{of_type} is a tuple struct");
        let fields = found.members().into_iter().flat_map(|(name, inner)| match name {
            // A recursive type is expanded only once.
            Some(name) if inner == format!("Vec<{of_type}>") => Names::from([join(path, &name)]),
            Some(name) => field(found.file, inner, &name),
            None => self.fields(found.file, inner, path, keys),
        });
        fields.collect()
    }
}
