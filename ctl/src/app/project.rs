//! Finds a Compose project as `docker compose` does, and chooses what is sent of its directory.
//!
//! The directory may be a home directory, so only what the project names is sent: first the files that a string of its YAML
//! files names, and then the paths that Compose in the guest has found.

use super::{
    ignored::Ignored,
    registry::{Logins, host_of_image},
    strings,
    upload::{Upload, check_name, fault, name_of, normal},
};
use crate::exit::Failure;
use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
};
use tempfile::NamedTempFile;
use waifud_api::{
    app::{AppPlan, AppUp},
    exit::Exit,
};
use waifud_common::text::decode_lossy;
use waifud_model::name::VmName;

/// In the order in which Compose looks for them.
const NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDES: [&str; 4] =
    ["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"];
/// Variables that describe this computer, so that the VM must use its own; a `*` stands for any end.
const OF_THIS_COMPUTER: &str = "HOME PWD OLDPWD PATH USER LOGNAME UID GID SHELL HOSTNAME TERM TMPDIR DISPLAY SSH_AUTH_SOCK \
                                XDG_* DOCKER_HOST DOCKER_CONFIG DOCKER_CONTEXT COMPOSE_FILE COMPOSE_PROJECT_NAME";
/// A stack that mounts these means the system that it runs on.
const SYSTEM: [&str; 13] = [
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/proc",
    "/run",
    "/sys",
    "/tmp",
    "/usr",
    "/var/lib/docker",
    "/var/log",
    "/var/run",
];

/// Where a project is, as the options of `docker compose` say it.
#[derive(Clone, Default)]
pub(crate) struct Source {
    /// Where the search begins, and what the other paths are relative to.
    pub(crate) dir: PathBuf,
    /// Without them, the usual names are searched in `dir` and above it.
    pub(crate) files: Vec<PathBuf>,
    pub(crate) env_files: Vec<PathBuf>,
    pub(crate) profiles: Vec<String>,
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) insecure_registries: Vec<String>,
    /// The caller's [`environment`]. If it is empty, no variable is passed on, and Docker's logins are not found.
    pub(crate) environment: BTreeMap<String, String>,
}

/// The variables of this process that are text.
pub(crate) fn environment() -> BTreeMap<String, String> {
    env::vars_os().filter_map(|(key, value)| key.into_string().ok().zip(value.into_string().ok())).collect()
}

/// What an app gets.
#[derive(Debug, Clone, Default)]
pub(crate) struct Project {
    /// The request without the local files. Its `files` and `registries` win over those of this computer.
    pub(crate) up: AppUp,
    /// The name that Compose would give it, as that of a VM.
    pub(crate) name: Option<VmName>,
    /// The variables that it takes from the caller's environment.
    pub(crate) passed: BTreeSet<String>,
    /// None if nothing is read from this computer.
    dir: Option<PathBuf>,
    pub(super) home: Option<PathBuf>,
    upload: Upload,
    logins: Logins,
    named: Named,
    is_complete: bool,
}

/// What the strings of a project may name. A guest that was broken into could ask for anything else.
#[derive(Debug, Clone, Default)]
struct Named {
    /// Those that exist.
    paths: BTreeSet<PathBuf>,
    /// The strings with `..`. That of a Dockerfile is relative to another path.
    upward: Vec<String>,
    hosts: BTreeSet<String>,
}

impl Named {
    fn has_path(&self, path: &Path) -> bool {
        let is_beside =
            |named: &Path| path.is_file() && self.upward.iter().any(|text| normal(&named.join(text)) == path);
        // A link in a directory is sent as a link, so no path may lead through one.
        let is_within = |named: &Path| {
            let real = |path: &Path| path.canonicalize().ok();
            path.starts_with(named) && real(path).zip(real(named)).is_some_and(|(path, named)| path.starts_with(named))
        };
        self.paths.iter().any(|named| is_within(named) || is_beside(named))
    }

    fn has_image(&self, image: &str) -> bool {
        self.hosts.contains(host_of_image(image))
    }
}

impl From<AppUp> for Project {
    /// A project that has all its files in the request.
    fn from(up: AppUp) -> Self {
        Self { up, is_complete: true, ..Self::default() }
    }
}

impl Source {
    fn absolute(&self, path: &Path) -> Result<PathBuf, Failure> {
        Ok(normal(&std::path::absolute(Path::new(".").join(&self.dir).join(path)).map_err(fault(path))?))
    }

    /// The variables that Compose would have in a directory: those of its files, the environment, and the given ones.
    fn variables_in(&self, dir: &Path) -> Result<BTreeMap<String, String>, Failure> {
        let mut all = BTreeMap::new();
        let default = Some(dir.join(".env")).filter(|file| self.env_files.is_empty() && file.is_file());
        for file in self.env_files.iter().chain(&default) {
            let bytes = fs::read(self.absolute(file)?).map_err(fault(file))?;
            for (key, value) in strings::of_env_file(&decode_lossy(&bytes)) {
                let value =
                    strings::expand(&value, &mut |name| value_of(name, &self.environment).or(value_of(name, &all)));
                all.insert(key, value);
            }
        }
        all.extend(self.environment.clone().into_iter().chain(self.variables.clone()));
        Ok(all)
    }

    /// The Compose files; at least one.
    fn compose_files(&self) -> Result<Vec<PathBuf>, Failure> {
        if !self.files.is_empty() {
            return self.files.iter().map(|file| self.absolute(file)).collect();
        }
        let start = self.absolute(Path::new("."))?;
        if let Some(list) = self.variables_in(&start)?.get("COMPOSE_FILE").filter(|list| !list.is_empty()) {
            return list.split(':').map(|file| self.absolute(Path::new(file))).collect();
        }
        for dir in start.ancestors() {
            let first = |names: [&str; 4]| names.into_iter().map(|name| dir.join(name)).find(|file| file.is_file());
            if let Some(file) = first(NAMES) {
                return Ok([file].into_iter().chain(first(OVERRIDES)).collect());
            }
        }
        let message = format!("there is no compose.yaml or docker-compose.yml in {} or above it", start.display());
        let hint = "name a Compose file with -f FILE; for commands other than up, the app's name is enough: -n NAME";
        Err(Failure::ended(Exit::Usage, message, hint))
    }

    /// The name that Compose would give the project, as that of a VM.
    pub(crate) fn name(&self) -> Result<Option<VmName>, Failure> {
        let files = self.compose_files()?;
        let dir = files.first().and_then(|file| file.parent()).unwrap_or(Path::new("/"));
        let variables = self.variables_in(dir)?;
        let mut names = vec![dir.file_name().map(|name| name.to_string_lossy().into_owned())];
        for file in &files {
            let name = strings::of_yaml(&decode_lossy(&fs::read(file).map_err(fault(file))?)).name;
            names.push(name.map(|name| strings::expand(&name, &mut |key| variables.get(key).cloned())));
        }
        names.push(variables.get("COMPOSE_PROJECT_NAME").cloned());
        Ok(names.iter().rev().flatten().find_map(|name| VmName::like(name)))
    }
}

impl Project {
    pub(crate) fn read(source: &Source) -> Result<Self, Failure> {
        let files = source.compose_files()?;
        let dir = files.first().and_then(|file| file.parent()).unwrap_or(Path::new("/")).to_owned();
        let mut project = Self::in_dir(dir.clone(), source, AppUp::default())?;
        project.name = source.name()?;
        project.up.origin = Some(format!("{}:{}", gethostname::gethostname().to_string_lossy(), dir.display()));
        if source.profiles.is_empty()
            && let Some(list) = source.environment.get("COMPOSE_PROFILES")
        {
            project.up.profiles = list.split(',').filter(|name| !name.is_empty()).map(str::to_owned).collect();
        }
        project.up.compose_files = files.iter().map(|file| project.add_given(&dir, file)).collect::<Result<_, _>>()?;
        for file in &source.env_files {
            let name = project.add_given(&dir, &source.absolute(file)?)?;
            project.up.env_files.push(name);
        }
        project.add_named(&dir, source, files)?;
        let is_sent = |entry: fs::DirEntry| project.upload.has(Path::new(&entry.file_name()));
        let has_no_more = fs::read_dir(&dir).is_ok_and(|mut all| all.all(|entry| entry.is_ok_and(is_sent)));
        project.is_complete = has_no_more && project.named.upward.is_empty() && project.logins.are_none();
        Ok(project)
    }

    /// A project whose Compose file is in the request. Its images are known, and the paths in `source.dir` that it mounts.
    pub(crate) fn generated(source: &Source, up: AppUp, known: &AppPlan) -> Result<Self, Failure> {
        let dir = source.absolute(Path::new("."))?;
        let mut project = Self::in_dir(dir.clone(), source, up)?;
        project.named.paths = known.paths.iter().map(|path| normal(&dir.join(path))).collect();
        project.named.hosts = known.images.iter().map(|image| host_of_image(image).to_owned()).collect();
        project.complete(known)?;
        Ok(project)
    }

    fn in_dir(dir: PathBuf, source: &Source, up: AppUp) -> Result<Self, Failure> {
        let logins = Logins::new(&source.environment, source.insecure_registries.clone());
        let (profiles, variables) = (source.profiles.clone(), source.variables.clone());
        let up = AppUp { profiles, variables, registries: logins.for_images(&[])?, ..up };
        Ok(Self { up, dir: Some(dir), home: env::home_dir(), logins, ..Self::default() })
    }

    /// Adds the file of an option, wherever it is. Returns its name in the guest.
    fn add_given(&mut self, dir: &Path, file: &Path) -> Result<String, Failure> {
        if !file.metadata().map_err(fault(file))?.is_file() {
            return Err(Failure::Usage(format!("{} is not a regular file", file.display())));
        }
        let name =
            name_of(dir, file).unwrap_or_else(|| Path::new(".elsewhere").join(file.strip_prefix("/").unwrap_or(file)));
        self.upload.add(name.clone(), file, &Ignored::default())?;
        Ok(name.to_string_lossy().into_owned())
    }

    /// Adds the files and the variables that these YAML files name, and so on.
    fn add_named(&mut self, dir: &Path, source: &Source, mut waiting: Vec<PathBuf>) -> Result<(), Failure> {
        let variables = source.variables_in(dir)?;
        let mut mentioned = BTreeSet::new();
        let mut value = |name: &str| {
            mentioned.insert(name.to_owned());
            value_of(name, &variables)
        };
        while let Some(file) = waiting.pop() {
            let bytes = fs::read(&file).map_err(fault(&file))?;
            let found = strings::of_yaml(&decode_lossy(&bytes)).values;
            let mut texts: Vec<_> = found.iter().map(|text| strings::expand(text, &mut value)).collect();
            if source.env_files.is_empty() || file.parent() != Some(dir) {
                texts.push(".env".to_owned());
            }
            for text in texts.iter().filter(|text| !text.starts_with('/')) {
                self.named.upward.extend(text.contains("..").then(|| text.clone()));
                self.named.hosts.insert(host_of_image(text).to_owned());
                // The paths of an override are relative to the project, and those of an included file to that file.
                for base in file.parent().into_iter().chain([dir]) {
                    // A path is also the start of `SOURCE:TARGET`, and the end of `NAME=CONTEXT`.
                    let parts = [
                        Some(text.as_str()),
                        text.split(':').next(),
                        text.split_once("=.").and(text.split('=').nth(1)),
                    ];
                    for part in parts.into_iter().flatten().filter(|part| !part.is_empty()) {
                        let path = normal(&base.join(part));
                        if let Some(name) = name_of(dir, &path).filter(|_| path.exists()) {
                            check_name(&name)?;
                            self.named.paths.insert(path);
                        }
                    }
                    let path = normal(&base.join(text));
                    if let Some(name) = name_of(dir, &path).filter(|name| path.is_file() && !self.upload.has(name)) {
                        self.upload.add(name, &path, &Ignored::default())?;
                        if path.extension().is_some_and(|end| end == "yaml" || end == "yml") {
                            waiting.push(path);
                        }
                    }
                }
            }
        }
        for name in
            mentioned.into_iter().filter(|name| !is_of_this_computer(name) && !source.variables.contains_key(name))
        {
            if let Some(value) = source.environment.get(&name) {
                self.up.variables.insert(name.clone(), value.clone());
                self.passed.insert(name);
            }
        }
        Ok(())
    }

    /// Whether a check could add nothing.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    pub(super) fn file_count(&self) -> usize {
        self.upload.len()
    }

    /// Adds the paths of a plan that exist here, and the logins for its images, if the project names them.
    pub(super) fn complete(&mut self, plan: &AppPlan) -> Result<(), Failure> {
        self.is_complete = true;
        let Some(dir) = &self.dir else { return Ok(()) };
        for path in plan.paths.iter().filter(|path| !path.starts_with('/')) {
            let local = normal(&dir.join(path));
            let Some(name) = name_of(dir, &local).filter(|_| self.named.has_path(&local)) else { continue };
            if self.home.as_ref().is_some_and(|home| home.starts_with(&local)) {
                let message =
                    format!("the stack uses all of {}, but your home directory is never sent", local.display());
                return Err(Failure::ended(Exit::Failed, message, "move the project into a directory of its own"));
            }
            let Some(dockerfiles) = plan.contexts.get(path) else {
                self.upload.add(name, &local, &Ignored::default())?;
                continue;
            };
            for dockerfile in dockerfiles {
                self.upload.add(name.clone(), &local, &Ignored::read(&local, dockerfile)?)?;
            }
        }
        let images: Vec<_> = plan.images.iter().filter(|image| self.named.has_image(image)).cloned().collect();
        let mut registries = self.logins.for_images(&images)?;
        for (host, given) in std::mem::take(&mut self.up.registries) {
            let found = registries.entry(host).or_default();
            found.auth = given.auth.or(found.auth.take());
            found.ca = given.ca.or(found.ca.take());
            found.insecure |= given.insecure;
        }
        self.up.registries = registries;
        Ok(())
    }

    /// Names the paths of a plan whose files on this computer the stack will not see.
    pub(super) fn warnings(&self, plan: &AppPlan) -> Vec<String> {
        let Some(dir) = &self.dir else { return Vec::new() };
        let is_unnamed = |path: &&String| {
            let local = normal(&dir.join(path));
            !path.starts_with('/') && local.exists() && !self.named.has_path(&local)
        };
        let paths = plan.paths.iter().filter(is_unnamed).cloned();
        let images = plan
            .images
            .iter()
            .filter(|image| !self.named.has_image(image))
            .map(|image| format!("the login for {image}"));
        let refused = paths
            .chain(images)
            .map(|what| format!("the VM asks for {what}, which is not sent, because no Compose file names it"));
        let is_missed = |path: &&String| {
            path.starts_with('/')
                && *path != "/"
                && !SYSTEM.iter().any(|system| Path::new(path).starts_with(system))
                && fs::read_dir(path).is_ok_and(|mut entries| entries.next().is_some())
        };
        let warn =
            |path| format!("{path} is a directory of the VM; the files that it has on this computer are not sent");
        plan.paths.iter().filter(is_missed).map(warn).chain(refused).collect()
    }

    /// The request, and the archive with the files that are not in it.
    pub(super) fn pack(&self) -> Result<(AppUp, Option<NamedTempFile>), Failure> {
        let mut up = self.up.clone();
        let archive = self.upload.pack(&mut up)?;
        Ok((up, archive))
    }
}

/// In the guest, `PWD` is the project's directory.
fn value_of(name: &str, variables: &BTreeMap<String, String>) -> Option<String> {
    if name == "PWD" { Some(".".to_owned()) } else { variables.get(name).cloned() }
}

fn is_of_this_computer(name: &str) -> bool {
    OF_THIS_COMPUTER.split(' ').any(|own| own.strip_suffix('*').map_or(own == name, |start| name.starts_with(start)))
}
