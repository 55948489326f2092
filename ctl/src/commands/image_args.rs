//! The options that `compose up`, `create --image` and `run --image` share, and the Compose file for one image.

use crate::{
    app::{self, Project, Source},
    exit::Failure,
};
use ipnet::IpNet;
use serde::Serialize;
use std::{
    collections::BTreeMap,
    fs, io,
    net::IpAddr,
    path::{Path, PathBuf},
};
use waifud_api::app::{AppPlan, AppUp};
use waifud_common::text::decode;
use waifud_model::{forward::network, name::VmName};

const FILE: &str = "compose.yaml";

#[derive(Debug, Default, clap::Args)]
#[group(skip)]
pub(crate) struct Variables {
    /// Variable for the container; KEY alone takes its value from the environment; may be given several times
    #[arg(short, long, value_name = "KEY[=VALUE]", value_parser = variable)]
    env: Vec<String>,
    /// File with such variables, one in each line; may be given several times
    #[arg(long, value_name = "FILE")]
    pub(super) env_file: Vec<PathBuf>,
    /// Registry that may be reached by plain HTTP or with any certificate; may be given several times
    #[arg(long, value_name = "HOST[:PORT]")]
    pub(super) insecure_registry: Vec<String>,
}

/// Where the published ports of a stack are open.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Opening {
    /// Floating address for the published ports [default: where they are; at first, all hosts]
    #[arg(long, value_name = "ADDRESS")]
    at: Option<IpAddr>,
    /// Network that may connect to them, such as 192.168.1.0/24; may be given several times [default: as before; at first, all]
    #[arg(long, value_name = "NETWORK", value_delimiter = ',', value_parser = network)]
    from: Vec<IpNet>,
}

/// The options of `docker run` that `create` has.
#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Container {
    /// Container image. The VM becomes an app that runs it; see waifuctl help compose
    #[arg(long)]
    pub(super) image: Option<String>,
    #[command(flatten)]
    variables: Variables,
    /// Volume, such as data:/data, or a directory that is sent, such as ./html:/srv; may be given several times
    #[arg(short, long, value_name = "SOURCE:PATH")]
    volume: Vec<String>,
    /// Port of every host that leads to the container: 8080:80, 53:53/udp; may be given several times
    #[arg(short, long, value_name = "PORTS")]
    publish: Vec<String>,
    #[command(flatten)]
    opening: Opening,
    /// Command of the container, after -- [default: that of the image]
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
}

/// Requires `--image` for the options of containers, and a template without it.
pub(super) fn image_or_template(arg: clap::Arg) -> clap::Arg {
    match arg.get_id().as_str() {
        "template" => arg.required_unless_present("image"),
        "env" | "env_file" | "insecure_registry" | "volume" | "publish" | "at" | "from" => arg.requires("image"),
        _ => arg,
    }
}

fn variable(text: &str) -> Result<String, String> {
    let key = text.split('=').next().unwrap_or_default();
    let is_valid = !key.is_empty() && !key.contains(char::is_whitespace);
    if is_valid { Ok(text.to_owned()) } else { Err("write KEY=VALUE, or KEY".to_owned()) }
}

fn assignment(text: &str, environment: &BTreeMap<String, String>) -> Result<(String, String), Failure> {
    let given = text.split_once('=').or_else(|| Some((text, environment.get(text)?.as_str())));
    let (key, value) =
        given.ok_or_else(|| Failure::Usage(format!("the variable {text} is not set; write {text}=VALUE")))?;
    Ok((key.to_owned(), value.to_owned()))
}

impl Variables {
    /// Those of `--env`.
    pub(super) fn given(&self, environment: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>, Failure> {
        self.env.iter().map(|text| assignment(text, environment)).collect()
    }

    /// All as `KEY=VALUE`. As for `docker run`, the lines of a file have no quotes.
    pub(super) fn for_container(&self, environment: &BTreeMap<String, String>) -> Result<Vec<String>, Failure> {
        let mut all = BTreeMap::new();
        for file in &self.env_file {
            let fault = |source| Failure::File { path: file.display().to_string(), source };
            let bytes = fs::read(file).map_err(fault)?;
            let text = decode(&bytes).map_err(|error| Failure::Usage(format!("{}: {error}", file.display())))?;
            for (line, number) in text.lines().map(str::trim_start).zip(1..) {
                if !line.is_empty() && !line.starts_with('#') {
                    variable(line).map_err(|how| Failure::Usage(format!("{}:{number}: {how}", file.display())))?;
                    all.extend([assignment(line, environment)?]);
                }
            }
        }
        all.extend(self.given(environment)?);
        Ok(all.into_iter().map(|(key, value)| format!("{key}={value}")).collect())
    }
}

impl Opening {
    pub(super) fn set(&self, up: &mut AppUp) {
        up.at = self.at;
        up.from = self.from.iter().copied().collect();
    }
}

#[derive(Serialize)]
struct File {
    services: BTreeMap<String, Service>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    volumes: BTreeMap<String, ()>,
}

#[derive(Serialize)]
struct Service {
    image: String,
    restart: &'static str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    command: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    environment: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ports: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volumes: Vec<String>,
}

impl Container {
    /// The project with one service; none without `--image`.
    pub(super) fn project(&self) -> Result<Option<Project>, Failure> {
        let Some(image) = &self.image else {
            let message = "a command after -- is for --image; for a template, see waifuctl run";
            return if self.command.is_empty() { Ok(None) } else { Err(Failure::Usage(message.to_owned())) };
        };
        let environment = app::environment();
        let paths: Vec<_> = self.sources().filter(|source| source.starts_with('.')).map(str::to_owned).collect();
        if let Some(far) = paths.iter().find(|path| Path::new(path).iter().filter(|part| *part == "..").count() > 1) {
            return Err(Failure::Usage(format!("{far} is more than one directory up; run this command nearer to it")));
        }
        let mut up = AppUp {
            files: BTreeMap::from([(FILE.to_owned(), self.compose_file(image, &environment)?)]),
            compose_files: vec![FILE.to_owned()],
            origin: Some("waifuctl create --image".to_owned()),
            ..AppUp::default()
        };
        self.opening.set(&mut up);
        let insecure_registries = self.variables.insecure_registry.clone();
        let source = Source { insecure_registries, environment, ..Source::default() };
        Project::generated(&source, up, &AppPlan { images: vec![image.clone()], paths, ..AppPlan::default() }).map(Some)
    }

    fn sources(&self) -> impl Iterator<Item = &str> {
        self.volume.iter().filter_map(|volume| Some(volume.split_once(':')?.0))
    }

    fn compose_file(&self, image: &str, environment: &BTreeMap<String, String>) -> Result<String, Failure> {
        // Compose would take a single `$` for a variable.
        let literal = |texts: &[String]| texts.iter().map(|text| text.replace('$', "$$")).collect();
        let service = Service {
            image: image.replace('$', "$$"),
            restart: "unless-stopped",
            command: literal(&self.command),
            environment: literal(&self.variables.for_container(environment)?),
            ports: literal(&self.publish),
            volumes: literal(&self.volume),
        };
        let name = image.split('@').next().and_then(|image| VmName::like(image.rsplit('/').next()?.split(':').next()?));
        let named = self.sources().filter(|source| !source.starts_with(['.', '/', '~']));
        let file = File {
            services: BTreeMap::from([(name.map_or_else(|| "main".to_owned(), |name| name.to_string()), service)]),
            volumes: named.map(|source| (source.to_owned(), ())).collect(),
        };
        // Without quotes, Compose would read some words as numbers or dates.
        serde_saphyr::to_string_with_options(&file, serde_saphyr::ser_options! { quote_all: true })
            .map_err(|error| Failure::Io { what: "the Compose file", source: io::Error::other(error.to_string()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use expect_test::expect;

    #[derive(Parser)]
    struct Only {
        #[command(flatten)]
        container: Container,
    }

    fn file(words: &[&str]) -> Result<String, Failure> {
        let Only { container } = Only::try_parse_from(["create"].iter().chain(words)).unwrap();
        container.compose_file("nas:5000/team/Wiki_2:7", &BTreeMap::from([("TOKEN".to_owned(), "a\n b".to_owned())]))
    }

    #[test]
    fn options_become_a_compose_file_with_literal_texts() {
        let line = "-e PASSWORD=pa$s'word -e TOKEN -v data:/data -v ./html:/srv:ro -v /mnt/x:/x -v /cache -p 22:22 -- at 2027-01-08 $HOME";
        expect![[r#"
            services:
              wiki-2:
                image: 'nas:5000/team/Wiki_2:7'
                restart: 'unless-stopped'
                command:
                - 'at'
                - '2027-01-08'
                - '$$HOME'
                environment:
                - "PASSWORD=pa$$s'word"
                - "TOKEN=a\n b"
                ports:
                - '22:22'
                volumes:
                - 'data:/data'
                - './html:/srv:ro'
                - '/mnt/x:/x'
                - '/cache'
            volumes:
              data: null
        "#]]
        .assert_eq(&file(&Vec::from_iter(line.split(' '))).unwrap());
    }

    #[test]
    fn variables_of_options_win_over_those_of_files() {
        let list = tempfile::NamedTempFile::new().unwrap();
        let path = list.path().to_str().unwrap();
        fs::write(path, "\u{feff}# note\r\n\r\nA=from file\r\nB=b\r\n").unwrap();
        let text = file(&["--env-file", path, "-e", "B=given"]).unwrap();
        assert!(text.contains("'A=from file'") && text.contains("B=given") && !text.contains("B=b"), "{text}");
        fs::write(path, "A=a\nexport B=secret\n").unwrap();
        assert_eq!(file(&["--env-file", path]).unwrap_err().to_string(), format!("{path}:2: write KEY=VALUE, or KEY"));
        assert!(file(&["-e", "UNSET"]).unwrap_err().to_string().contains("UNSET is not set"));
    }
}
