//! Source configuration as files, one for each object, so that a repository can hold it.
//!
//! ```text
//!  pennon.json                              its name, and which cluster it was exported from
//!  flags/KEY.json   applications/KEY.json   settings/NAME.json
//!  environments/ENV/environment.json
//!  environments/ENV/policies/FLAG.json   environments/ENV/segments/KEY.json
//! ```
//! The value of an object is in its file as it is, and beside its fields the version at which the cluster had exactly
//! that. So whoever brings back an older file brings back what that one knew. A version that the object never had, because
//! the file is a copy of another one, counts as none.
//!
//! What must hold: the name of a file says exactly one object, and none leads out of its folder; what is in a
//! folder of these and cannot be read is refused, never taken for an object that is gone; a file is whole or as it was.
//!
//! Left out: comparing with a cluster.

mod ignored;

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};

use pennon_editing::edits::files::sync::folder_of;
use pennon_editing::kinds::{KINDS, KindSpec};
use pennon_evaluator::EnvironmentKey;
use pennon_raft_store::command::{Kind, ObjectId};
use pennon_raft_store::values::AppliedFile;
use percent_encoding::percent_decode_str;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::failure::{Exit, Failure};
use crate::input::document::{
    EXPORTED_VERSION as VERSION, SCHEMA, is_yaml, read_file, without_envelope,
};
use crate::output::replacement::Replacement;
use crate::output::terminal::pretty;
use pennon_editing::compact::Compact;

const EXPORTED: &str = "pennon.json";
const OWNS: &str = "owns";
const ENVIRONMENTS: &str = "environments";
const ENVIRONMENT: &str = "environment.json";

/// Ends the name of a folder that holds the rest of a name too long for one file.
const CONTINUED: char = '+';

/// The longest name of a file, in bytes, on most systems.
const NAME_LEN_MAX: usize = 255;

/// What `pennon.json` says about the directory. A hand-written one may say nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Exported {
    /// The name under which `pennon sync` records the files.
    pub(crate) name: Option<String>,
    /// Whether it continues a directory of another name.
    pub(crate) former_name: FormerName,
    /// The name under which an export has begun it. While it has that name, it continues no other directory.
    pub(crate) first_name: Option<String>,
    /// The projects that an export adds. Empty for everything.
    pub(crate) projects: Vec<String>,
    /// Where the export came from.
    pub(crate) cluster: Option<String>,
    pub(crate) is_unfinished: bool,
}

/// The field `was` of `pennon.json`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum FormerName {
    #[default]
    Unsaid,
    /// It is null: the directory is new, even if another one has the same files.
    None,
    Was(String),
}

impl FormerName {
    pub(crate) fn name(&self) -> Option<&str> {
        match self {
            Self::Was(name) => Some(name),
            Self::Unsaid | Self::None => None,
        }
    }
}

/// A directory, read whole.
#[derive(Debug, Default)]
pub(crate) struct Files {
    pub(crate) objects: BTreeMap<ObjectId, File>,
    pub(crate) exported: Exported,
    follows_links: bool,
    /// The folders with something in them.
    folders: BTreeSet<(Kind, Option<EnvironmentKey>)>,
    /// The folders that `pennon.json` declares as the repository's own, also while they are empty.
    owned: Vec<String>,
    /// What else is at the top of the directory, and is not read.
    pub(super) ignored: Vec<String>,
}

#[derive(Debug)]
pub(crate) struct File {
    /// Within the directory.
    pub(crate) path: PathBuf,
    pub(crate) value: Compact,
    /// The version at which the cluster had exactly what was exported here; 0 when nothing was.
    pub(crate) version: u64,
}

/// What becomes of the file of an object.
#[derive(Debug, PartialEq)]
pub(crate) enum Step {
    /// It stays as it is, or missing.
    Stay,
    /// It stays but for the version.
    Know(u64),
    Save(Compact, u64),
    Remove,
}

impl Exported {
    /// Whether it is known not to be another directory under a new name.
    pub(super) fn is_original(&self) -> bool {
        self.former_name == FormerName::None
            || self.first_name.is_some() && self.first_name == self.name
    }

    fn save(&self, root: &Path) -> Result<(), Failure> {
        let mut said =
            json!({"name": self.name, "first_name": self.first_name, "cluster": self.cluster});
        if let Some(fields) = said.as_object_mut() {
            fields.retain(|_, value| !value.is_null());
        }
        if self.former_name != FormerName::Unsaid {
            said["was"] = json!(self.former_name.name());
        }
        if !self.projects.is_empty() {
            said["projects"] = json!(self.projects);
        }
        if let owned @ [_, ..] = &read_owned(root)?[..] {
            said[OWNS] = json!(owned);
        }
        if self.is_unfinished {
            said["unfinished"] = true.into();
        }
        save(&root.join(EXPORTED), said, 0)
    }

    fn read(root: &Path) -> Result<Exported, Failure> {
        let path = root.join(EXPORTED);
        if !path.exists() {
            return Ok(Exported::default());
        }
        let said = read_file(&path)?;
        let invalid = |why: &str| Failure::usage(format!("{}: {why}", path.display()));
        let text = |field: &str| {
            Option::<String>::deserialize(&said[field])
                .map_err(|_| invalid(&format!("{field:?} must be a string")))
        };
        let name = text("name")?;
        let former_name = match text("was")? {
            Some(name) => FormerName::Was(name),
            None if said.get("was").is_some() => FormerName::None,
            None => FormerName::Unsaid,
        };
        for name in name.as_deref().into_iter().chain(former_name.name()) {
            AppliedFile::check_name(name).map_err(|why| invalid(&why))?;
        }
        let projects = Option::<Vec<String>>::deserialize(&said["projects"])
            .map_err(|_| invalid("\"projects\" must be a list of names"))?;
        Ok(Exported {
            name,
            former_name,
            first_name: text("first_name")?,
            projects: projects.unwrap_or_default(),
            cluster: text("cluster")?,
            is_unfinished: !said["unfinished"].is_null(),
        })
    }
}

fn read_owned(root: &Path) -> Result<Vec<String>, Failure> {
    let path = root.join(EXPORTED);
    if !path.exists() {
        return Ok(Vec::new());
    }
    let is_folder = |name: &String| {
        let scoped = name
            .strip_prefix("environments/")
            .and_then(|rest| rest.rsplit_once('/'));
        let mut kinds =
            exported_kinds(scoped.is_some()).filter(|spec| spec.kind != Kind::Environment);
        kinds.any(|spec| spec.plural == scoped.map_or(name.as_str(), |(_, folder)| folder))
    };
    let owned =
        Option::<Vec<String>>::deserialize(&read_file(&path)?[OWNS]).map(Option::unwrap_or_default);
    let owned = owned.map(|names| {
        Vec::from_iter(
            names
                .iter()
                .map(|name| name.trim_end_matches('/').to_owned()),
        )
    });
    owned
        .ok()
        .filter(|names| names.iter().all(is_folder))
        .ok_or_else(|| {
            let text = format!(
                "{OWNS:?} in {} must list folders, \
                 such as \"flags\" or \"environments/*/segments\"",
                path.display()
            );
            Failure::usage(text)
        })
}

impl Files {
    /// Reads every file in the folders of objects.
    pub(crate) fn read(root: &Path) -> Result<Files, Failure> {
        Self::read_with(root, false)
    }

    /// Only `pennon dev` follows links. An export would write through them, and a pipeline could print what they lead to.
    pub(super) fn read_with(root: &Path, follows_links: bool) -> Result<Files, Failure> {
        if !root.is_dir() {
            let text = format!("directory not found: {}", root.display());
            return Err(Failure::new(Exit::NotFound, text));
        }
        let mut files = Files {
            exported: Exported::read(root)?,
            owned: read_owned(root)?,
            ignored: ignored::find(root)?,
            follows_links,
            ..Files::default()
        };
        for spec in exported_kinds(false).filter(|spec| spec.kind != Kind::Environment) {
            files.read_folder(root, Path::new(spec.plural), spec.kind, None)?;
        }
        for name in names(root, Path::new(ENVIRONMENTS), follows_links)? {
            let within = Path::new(ENVIRONMENTS).join(&name);
            let environment = key_of(&name).and_then(|key| EnvironmentKey::try_from(key).ok());
            let (Some(environment), true) = (environment, root.join(&within).is_dir()) else {
                return Err(stranger(
                    root,
                    &within,
                    "a folder named after an environment",
                ));
            };
            files.read_environment(root, &within, &environment)?;
        }
        Ok(files)
    }

    pub(super) fn non_empty(self, root: &Path) -> Result<Files, Failure> {
        if self.objects.is_empty() {
            let text = format!("{} contains no configuration files", root.display());
            let make = format!("To create them: pennon export -f {}", root.display());
            return Err(Failure::usage(text).hint(make));
        }
        Ok(self)
    }

    /// Reads what an export finds: perhaps nothing. Folders with anything but configuration files are refused.
    pub(crate) fn before_export(root: &Path) -> Result<Files, Failure> {
        match root.exists() {
            true => Files::read(root),
            false => Ok(Files::default()),
        }
    }

    /// Whether any file is of this environment.
    pub(super) fn has_environment(&self, key: &str) -> bool {
        let is_inside = |(_, environment): &(Kind, Option<EnvironmentKey>)| {
            environment.as_ref().is_some_and(|own| own.as_str() == key)
        };
        self.objects
            .contains_key(&ObjectId::environment_object(key))
            || self.folders.iter().any(is_inside)
    }

    /// The folders that have files, and those that `pennon.json` owns.
    pub(super) fn claimed_folders(&self) -> BTreeSet<String> {
        let mut folders = BTreeSet::from_iter(self.owned.iter().cloned());
        for (kind, environment) in &self.folders {
            let environment = environment.as_ref().map(EnvironmentKey::as_str);
            folders.insert(folder_of(*kind, environment));
            folders.extend(environment.map(|key| folder_of(Kind::Environment, Some(key))));
        }
        for object in self.objects.keys() {
            if object.kind() == Kind::Environment {
                folders.insert(folder_of(Kind::Environment, Some(object.key())));
            }
        }
        folders
    }

    fn read_environment(
        &mut self,
        root: &Path,
        within: &Path,
        environment: &EnvironmentKey,
    ) -> Result<(), Failure> {
        for name in names(root, within, self.follows_links)? {
            match exported_kinds(true).find(|spec| spec.plural == name) {
                _ if stem(&name) == stem(ENVIRONMENT) => {
                    let object = ObjectId::environment_object(environment.as_str());
                    self.add(root, object, within.join(name))?;
                }
                Some(spec) => {
                    self.read_folder(root, &within.join(name), spec.kind, Some(environment))?;
                }
                None => {
                    let folders: Vec<_> = exported_kinds(true).map(|spec| spec.plural).collect();
                    let known = format!("{ENVIRONMENT}, {}", folders.join(" or "));
                    return Err(stranger(root, &within.join(name), &known));
                }
            }
        }
        Ok(())
    }

    fn read_folder(
        &mut self,
        root: &Path,
        within: &Path,
        kind: Kind,
        environment: Option<&EnvironmentKey>,
    ) -> Result<(), Failure> {
        for name in names(root, within, self.follows_links)? {
            let path = within.join(&name);
            let key = stem(&name).and_then(key_of);
            let object = key.and_then(|key| object_of(kind, environment, &key));
            let Some(object) = object else {
                let wanted = format!("a valid {} file, named KEY.json or KEY.yaml", kind.as_str());
                return Err(stranger(root, &path, &wanted));
            };
            self.add(root, object, path)?;
            self.folders.insert((kind, environment.cloned()));
        }
        Ok(())
    }

    fn add(&mut self, root: &Path, object: ObjectId, path: PathBuf) -> Result<(), Failure> {
        if let Some(other) = self.objects.get(&object) {
            let (one, other) = (root.join(&path), root.join(&other.path));
            let text = format!(
                "{} and {} both define {object}",
                other.display(),
                one.display()
            );
            return Err(Failure::usage(text));
        }
        let mut value = read_file(&root.join(&path))?;
        let version = value
            .as_object_mut()
            .and_then(|all| all.shift_remove(VERSION));
        let version = version.map_or(Some(0), |version| version.as_u64());
        let version = version.ok_or_else(|| {
            let path = root.join(&path);
            Failure::usage(format!(
                "{VERSION} in {} is not a valid version",
                path.display()
            ))
        })?;
        let file = File {
            path,
            value: without_envelope(value)?.into(),
            version,
        };
        self.objects.insert(object, file);
        Ok(())
    }
}

/// Does what was decided about each file.
pub(crate) fn write(
    root: &Path,
    before: &Files,
    steps: &BTreeMap<ObjectId, Step>,
    from: &Exported,
) -> Result<(), Failure> {
    let names = Names::of(before, steps.keys());
    if before.exported.cluster != from.cluster {
        let begun = Exported {
            is_unfinished: true,
            ..from.clone()
        };
        begun.save(root)?;
    }
    // Some have to give way to a key that differs by capitals alone.
    for (object, file) in &before.objects {
        if !names.is_alone(object) && file.path != names.path(object) {
            save(
                &root.join(names.path(object)),
                file.value.value(),
                file.version,
            )?;
            remove(&root.join(&file.path))?;
        }
    }
    let apply = |(object, step): &(&ObjectId, &Step)| {
        let there = before.objects.get(*object);
        let there = there.filter(|_| names.is_alone(object));
        let path = root.join(there.map_or_else(|| names.path(object), |file| file.path.clone()));
        match step {
            Step::Stay => Ok(()),
            Step::Know(version) => renumber(&path, *version),
            Step::Save(value, version) => save(&path, value.value(), *version),
            Step::Remove => remove(&path),
        }
    };
    // Removing a folder's last file removes the folder, so that cannot go on beside the writes.
    let (removals, writes): (Vec<_>, Vec<_>) =
        steps.iter().partition(|(_, step)| **step == Step::Remove);
    removals.iter().try_for_each(apply)?;
    in_parallel(&writes, apply)?;
    // The last: what breaks off before is taken for what it was.
    from.save(root)
}

/// Gives each thread a run of neighbors, because a file system creates one file at a time in a folder.
fn in_parallel<T: Sync>(
    items: &[T],
    work: impl Fn(&T) -> Result<(), Failure> + Sync,
) -> Result<(), Failure> {
    const RUN_MIN: usize = 1_000;
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        let runs = items.chunks(items.len().div_ceil(threads).max(RUN_MIN));
        let runs = Vec::from_iter(runs.map(|run| scope.spawn(|| run.iter().try_for_each(&work))));
        runs.into_iter()
            .try_for_each(|run| run.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Writes objects that come from no cluster, as an edit of their files would. `None` removes a file.
pub(super) fn edit(
    root: &Path,
    before: &Files,
    objects: &BTreeMap<&ObjectId, Option<&Compact>>,
) -> Result<(), Failure> {
    let names = Names::of(before, objects.keys().copied());
    for (object, value) in objects {
        let file = before.objects.get(*object);
        let path = root.join(file.map_or_else(|| names.path(object), |file| file.path.clone()));
        match value {
            Some(value) => save(&path, value.value(), file.map_or(0, |file| file.version))?,
            None => remove(&path)?,
        }
    }
    Ok(())
}

/// Where the files of objects are that have none yet.
struct Names(BTreeMap<Name, usize>);

/// A key as file systems see it that take capitals for small letters.
type Name = (Kind, Option<EnvironmentKey>, String);

impl Names {
    fn of<'a>(files: &'a Files, more: impl Iterator<Item = &'a ObjectId> + Clone) -> Names {
        let new = more.filter(|object| !files.objects.contains_key(object));
        let objects = files.objects.keys().chain(new);
        let name =
            |object: &ObjectId| Names::plain(object.kind(), object.environment(), object.key());
        // Of two keys that differ by capitals alone, one has capitals.
        let capitalized = objects
            .clone()
            .filter(|one| one.key().contains(char::is_uppercase));
        let mut times = BTreeMap::from_iter(capitalized.map(|one| (name(one), 0)));
        for object in objects {
            times.entry(name(object)).and_modify(|times| *times += 1);
        }
        Names(times)
    }

    fn plain(kind: Kind, environment: Option<&EnvironmentKey>, key: &str) -> Name {
        (kind, environment.cloned(), key.to_ascii_lowercase())
    }

    /// Whether no other key, of the object or of its environment, differs by capitals alone.
    fn is_alone(&self, object: &ObjectId) -> bool {
        let environment = object.environment();
        self.is_unique(object.kind(), environment, object.key())
            && environment.is_none_or(|of| self.is_unique(Kind::Environment, None, of.as_str()))
    }

    fn is_unique(&self, kind: Kind, environment: Option<&EnvironmentKey>, key: &str) -> bool {
        let times = self.0.get(&Names::plain(kind, environment, key));
        times.is_none_or(|times| *times < 2)
    }

    fn path(&self, object: &ObjectId) -> PathBuf {
        let name = self.name(object.kind(), object.environment(), object.key());
        let folder = KindSpec::of(object.kind()).plural;
        let file = fitted(&name, NAME_LEN_MAX - ASIDE.len() - ".json".len()) + ".json";
        match object.environment() {
            Some(environment) => {
                let environment = self.name(Kind::Environment, None, environment.as_str());
                [
                    ENVIRONMENTS,
                    &fitted(&environment, NAME_LEN_MAX),
                    folder,
                    &file,
                ]
                .iter()
                .collect()
            }
            None if object.kind() != Kind::Environment => [folder, &file].iter().collect(),
            None => [ENVIRONMENTS, &fitted(&name, NAME_LEN_MAX), ENVIRONMENT]
                .iter()
                .collect(),
        }
    }

    fn name(&self, kind: Kind, environment: Option<&EnvironmentKey>, key: &str) -> String {
        let alone = self.is_unique(kind, environment, key);
        let mut name = String::with_capacity(key.len());
        for (n, byte) in key.bytes().enumerate() {
            let plain = match byte {
                b'a'..=b'z' | b'0'..=b'9' | b'_' | b'-' => true,
                b'A'..=b'Z' => alone,
                // What begins with a dot is hidden, or leads elsewhere.
                b'.' => n > 0,
                // A slash or a colon means something to some file system.
                _ => false,
            };
            match plain {
                true => name.push(char::from(byte)),
                false => name.push_str(&format!("%{byte:02X}")),
            }
        }
        name
    }
}

/// Spreads an encoded name over nested folders until its last part fits.
fn fitted(name: &str, len_max: usize) -> String {
    if name.len() <= len_max {
        return name.to_owned();
    }
    let (head, rest) = name.split_at(200);
    let rest = rest
        .strip_prefix('.')
        .map_or_else(|| rest.to_owned(), |rest| format!("%2E{rest}"));
    format!("{head}{CONTINUED}/{}", fitted(&rest, len_max))
}

/// The name of a JSON or YAML file without its extension.
fn stem(name: &str) -> Option<&str> {
    let (stem, extension) = name.rsplit_once('.')?;
    let mut known = ["json", "yaml", "yml"].into_iter();
    known
        .any(|one| extension.eq_ignore_ascii_case(one))
        .then_some(stem)
}

fn key_of(name: &str) -> Option<String> {
    let name = name.replace(&format!("{CONTINUED}/"), "");
    let key = percent_decode_str(&name).decode_utf8().ok()?;
    (!key.is_empty()).then(|| key.into_owned())
}

/// The exported kinds that are, or are not, scoped to an environment.
pub(super) fn exported_kinds(scoped: bool) -> impl Iterator<Item = &'static KindSpec> {
    KINDS
        .iter()
        .filter(move |spec| spec.exported && spec.kind.is_scoped() == scoped)
}

/// Names an object without validating its key, unlike `ObjectId::new`. That is left to the node,
/// which may be newer than this CLI and know more settings.
pub(crate) fn object_of(
    kind: Kind,
    environment: Option<&EnvironmentKey>,
    key: &str,
) -> Option<ObjectId> {
    ObjectId::deserialize(&json!({"kind": kind, "environment": environment, "key": key})).ok()
}

/// What is in a folder, sorted, but for what is there for people and their editors. A missing folder is empty.
fn names(root: &Path, within: &Path, follows_links: bool) -> Result<Vec<String>, Failure> {
    let folder = root.join(within);
    let unreadable =
        |why: io::Error| Failure::usage(format!("{} cannot be read: {why}", folder.display()));
    let entries = match std::fs::read_dir(&folder) {
        Ok(entries) => entries,
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(why) => return Err(unreadable(why)),
    };
    let mut names = Vec::new();
    for entry in entries {
        let entry = entry.map_err(unreadable)?;
        let name = entry.file_name().to_string_lossy().into_owned();
        let file_type = entry.file_type().map_err(unreadable)?;
        let is_folder = file_type.is_dir();
        if name.starts_with('.') || name.ends_with('~') || !is_folder && is_for_people(&name) {
            continue;
        }
        if file_type.is_symlink() && !follows_links {
            return Err(stranger(
                root,
                &within.join(name),
                "a regular file or folder; symbolic links are not supported",
            ));
        }
        if is_folder && name.ends_with(CONTINUED) {
            let rests = self::names(root, &within.join(&name), follows_links)?;
            names.extend(rests.iter().map(|rest| format!("{name}/{rest}")));
        } else {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

fn is_for_people(file: &str) -> bool {
    let name = file.to_ascii_lowercase();
    let mut endings = [".md", ".orig", ".bak", "#"].into_iter();
    endings.any(|end| name.ends_with(end))
        || ["thumbs.db", "desktop.ini", "codeowners", "owners"].contains(&&*name)
}

fn stranger(root: &Path, path: &Path, wanted: &str) -> Failure {
    let path = root.join(path);
    Failure::usage(format!("{} is not {wanted}", path.display()))
}

/// What the name of a file begins with that is being written.
const ASIDE: &str = ".new-";

fn save(path: &Path, mut value: Value, version: u64) -> Result<(), Failure> {
    if let (Some(fields), 1..) = (value.as_object_mut(), version) {
        // Beside what matters most, `enabled`: of two changes to lines that touch each other git makes a conflict.
        fields.shift_insert(0, VERSION.to_owned(), version.into());
    }
    // A new file has none.
    if let Some(fields) = value.as_object_mut()
        && path.is_file()
        && let Some(schema) = read_file(path)?.get(SCHEMA)
    {
        fields.shift_insert(0, SCHEMA.to_owned(), schema.clone());
    }
    let text = match is_yaml(path) {
        true => (pennon_client::read_text(path).ok())
            .and_then(|old| super::yaml::updated(&old, &value))
            .map_or_else(|| serde_saphyr::to_string(&value), Ok)
            .map_err(|why| Failure::unwritable(path, &io::Error::other(why)))?,
        false => pretty(&value) + "\n",
    };
    super::yaml::warn_of_lost_comments(path, &text);
    replace(path, &text)
}

/// Says another version in a file and leaves the rest as somebody wrote it.
fn renumber(path: &Path, version: u64) -> Result<(), Failure> {
    let unreadable = |why| Failure::usage(format!("{} cannot be read: {why}", path.display()));
    let text = pennon_client::read_text(path).map_err(unreadable)?;
    let digits = text.match_indices(VERSION).find_map(|(at, _)| {
        let is_comment = text[..at]
            .rsplit('\n')
            .next()?
            .trim_start()
            .starts_with('#');
        let rest = text[at + VERSION.len()..].trim_start_matches(['"', '\'', ' ']);
        rest.strip_prefix(':')
            .filter(|_| !is_comment)
            .map(str::trim_start)
    });
    let Some(digits) = digits else { return Ok(()) };
    let before = &text[..text.len() - digits.len()];
    let rest = digits.trim_start_matches(|c: char| c.is_ascii_digit());
    replace(path, &format!("{before}{version}{rest}"))
}

/// Puts a text in the place of a file, whole or not at all.
fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    if std::fs::read(path).is_ok_and(|old| old == text.as_bytes()) {
        return Ok(());
    }
    let (folder, name) = (path.parent(), path.file_name());
    let folder = folder.unwrap_or(Path::new("."));
    let name = name.map(|name| name.to_string_lossy()).unwrap_or_default();
    let aside = folder.join(format!("{ASIDE}{name}"));
    // An export writes many files into few folders.
    let started = Replacement::new(path, &aside).or_else(|_| {
        std::fs::create_dir_all(folder)?;
        Replacement::new(path, &aside)
    });
    let written = started.and_then(|new| {
        new.file().write_all(text.as_bytes())?;
        new.commit()
    });
    written.map_err(|why| Failure::unwritable(path, &why))
}

fn remove(path: &Path) -> Result<(), Failure> {
    super::yaml::warn_of_lost_comments(path, "");
    match std::fs::remove_file(path) {
        Err(why) if why.kind() != io::ErrorKind::NotFound => {
            return Err(Failure::unwritable(path, &why));
        }
        _ => {}
    }
    // Folders go with their last file, as in a repository. The outermost has `pennon.json`.
    let mut folders = path.ancestors().skip(1);
    while folders
        .next()
        .is_some_and(|folder| std::fs::remove_dir(folder).is_ok())
    {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(key: &str) -> EnvironmentKey {
        key.parse().unwrap()
    }

    fn from() -> Exported {
        Exported {
            cluster: Some("c".into()),
            ..Exported::default()
        }
    }

    fn saves(objects: impl IntoIterator<Item = ObjectId>) -> BTreeMap<ObjectId, Step> {
        let objects = objects.into_iter();
        objects
            .map(|one| {
                let value = json!({"key": one.to_string()});
                (one, Step::Save(value.into(), 7))
            })
            .collect()
    }

    /// Exports into what is there.
    fn exported(root: &Path, steps: &BTreeMap<ObjectId, Step>) -> Files {
        let before = Files::before_export(root).unwrap();
        write(root, &before, steps, &from()).unwrap();
        Files::read(root).unwrap()
    }

    #[test]
    fn every_key_has_a_file_of_its_own_and_none_leads_elsewhere() {
        let keys = [
            "a", "A", "a.json", "a/b", "a:b", "..", ".git", "../../a", "newUi", "x-1_y",
        ];
        let flags = keys.map(ObjectId::flag);
        let scoped = ["Prod", "prod"].into_iter().flat_map(|key| {
            let settings = ObjectId::environment_object(key);
            let segment = ObjectId::segment(environment(key), "environment");
            [settings, segment, ObjectId::policy(environment(key), "a/b")]
        });
        let shared = [ObjectId::setting("limits"), ObjectId::application("a")];
        let steps = saves(flags.into_iter().chain(scoped).chain(shared));
        let root = tempfile::tempdir().unwrap();
        let read = exported(root.path(), &steps);
        assert_eq!(read.exported, from());
        assert!(read.objects.keys().eq(steps.keys()));

        let paths = read
            .objects
            .values()
            .map(|file| file.path.to_str().unwrap());
        for path in [
            "flags/newUi.json",
            "flags/a%2Fb.json",
            "flags/%2E..json",
            "environments/%50rod/environment.json",
        ] {
            assert!(paths.clone().any(|one| one == path), "{path}");
        }
        // Also where capitals are small letters.
        let small: BTreeSet<String> = paths.map(str::to_lowercase).collect();
        assert_eq!(small.len(), steps.len());
    }

    #[test]
    fn a_file_gives_way_to_a_key_that_differs_by_capitals_alone() {
        let root = tempfile::tempdir().unwrap();
        let first = exported(root.path(), &saves([ObjectId::flag("New")]));
        assert_eq!(
            first.objects[&ObjectId::flag("New")].path,
            Path::new("flags/New.json")
        );
        let mut steps = saves(["New", "new"].map(ObjectId::flag));
        steps.insert(ObjectId::flag("New"), Step::Stay);
        let second = exported(root.path(), &steps);
        for (key, path) in [("New", "flags/%4Eew.json"), ("new", "flags/new.json")] {
            let file = &second.objects[&ObjectId::flag(key)];
            assert_eq!(file.path, Path::new(path));
            assert_eq!(file.value.value(), json!({"key": format!("flag {key}")}));
        }
    }

    #[test]
    fn what_is_there_stays_and_what_is_empty_goes() {
        let root = tempfile::tempdir().unwrap();
        let segment = ObjectId::segment(environment("prod"), "s");
        exported(root.path(), &saves([ObjectId::flag("a"), segment.clone()]));
        let own = root.path().join("flags/a.json");
        let written = |version| format!(r#"{{"m": 1, "exported_version": {version}, "n": 1}}"#);
        std::fs::write(&own, written(7)).unwrap();
        std::fs::write(root.path().join("flags/README.md"), "ours").unwrap();
        let stay = (ObjectId::flag("a"), Step::Know(12));
        let steps = BTreeMap::from([stay, (segment, Step::Remove)]);
        let files = exported(root.path(), &steps);
        assert_eq!(std::fs::read_to_string(own).unwrap(), written(12));
        let file = &files.objects[&ObjectId::flag("a")];
        assert_eq!(
            (file.version, file.value.value()),
            (12, json!({"m": 1, "n": 1}))
        );
        assert!(!root.path().join("environments").exists());
        // Nothing is said about segments here.
        assert_eq!(Vec::from_iter(files.claimed_folders()), ["flags"]);
    }

    #[test]
    fn what_cannot_be_read_is_named() {
        for (path, text, said) in [
            ("flags/a.json", "{", "is not JSON"),
            (
                "flags/a.json",
                r#"{"exported_version": "x"}"#,
                "is not a valid version",
            ),
            ("flags/a.yaml", "a: 1", "both define flag a"),
            ("flags/a.toml", "a = 1", "named KEY.json"),
            ("flags/more/a.json", "{}", "named KEY.json"),
            ("flags/%61.json", "{}", "both define flag a"),
            ("environments/prod.json", "{}", "a folder named after"),
            (
                "environments/prod/segment/a.json",
                "{}",
                "policies or segments",
            ),
            (
                "pennon.json",
                r#"{"name": "a b"}"#,
                "must begin with a letter",
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            exported(root.path(), &saves([ObjectId::flag("a")]));
            let file = root.path().join(path);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
            let failure = Files::read(root.path()).unwrap_err();
            assert!(failure.text().contains(said), "{path}: {}", failure.text());
            assert_eq!(failure.exit(), Exit::Usage, "{path}");
        }
        // Two places that are one would be written over each other.
        let root = tempfile::tempdir().unwrap();
        exported(
            root.path(),
            &saves([ObjectId::policy(environment("a"), "f")]),
        );
        let link = root.path().join("environments/b");
        std::os::unix::fs::symlink("a", link).unwrap();
        std::os::unix::fs::symlink("x", root.path().join("environments/.#a")).unwrap();
        let failure = Files::read(root.path()).unwrap_err();
        assert!(
            failure.text().contains("symbolic links"),
            "{}",
            failure.text()
        );
    }

    #[test]
    fn an_export_that_breaks_off_can_be_repeated() {
        let root = tempfile::tempdir().unwrap();
        // A folder in the place of a file.
        std::fs::create_dir_all(root.path().join("flags/b.json")).unwrap();
        let steps = saves(["a", "b"].map(ObjectId::flag));
        write(root.path(), &Files::default(), &steps, &from()).unwrap_err();
        std::fs::remove_dir(root.path().join("flags/b.json")).unwrap();
        let left = Files::before_export(root.path()).unwrap();
        assert!(left.exported.is_unfinished);
        assert!(
            exported(root.path(), &steps)
                .objects
                .keys()
                .eq(steps.keys())
        );
    }

    #[test]
    fn folders_of_somebody_else_are_left_alone() {
        let root = tempfile::tempdir().unwrap();
        std::fs::create_dir_all(root.path().join("flags")).unwrap();
        std::fs::write(root.path().join("flags/france.svg"), "<svg/>").unwrap();
        let refused = Files::before_export(root.path()).unwrap_err();
        assert!(
            refused.text().contains("is not a valid flag file"),
            "{}",
            refused.text()
        );
    }
}
