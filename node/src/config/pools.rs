//! Reads the `[[pool]]` sections. There can be several, so they have no flags or environment variables.

use super::{Config, parse::unknown};
use std::path::{Path, PathBuf};
use toml::de::{DeTable, DeValue};
use waifud_model::{
    name::PoolName,
    size::ByteSize,
    storage::{POOLS_MAX, PoolKind, PoolSource, SourceKind, is_ceph_word},
};
use waifud_storage::volumes::{CephAccess, PoolSettings};

pub(super) const SECTION: &str = "pool";

/// Reports each error to `wrong`, with its offset in the file.
pub(super) fn parse(at: usize, sections: &DeValue<'_>, wrong: &mut impl FnMut(usize, String)) -> Vec<PoolSettings> {
    let Some(sections) = sections.as_array().filter(|all| all.len() <= POOLS_MAX) else {
        wrong(at, format!("write [[pool]] with two brackets, at most {POOLS_MAX} times"));
        return Vec::new();
    };
    let mut pools = Vec::new();
    for section in sections.iter() {
        match section.get_ref().as_table().ok_or("must be a section".to_owned()).and_then(parse_pool) {
            Ok(pool) => pools.push(pool),
            Err(why) => wrong(section.span().start, format!("[[pool]] {why}")),
        }
    }
    pools
}

fn parse_pool(table: &DeTable<'_>) -> Result<PoolSettings, String> {
    let given = |key| {
        table.get(key).map(|value| value.get_ref().as_str().ok_or(format!("{key} must be in quotes"))).transpose()
    };
    let needed = |key| given(key)?.ok_or(format!("needs the key {key}"));
    let (source, place_key) = match needed("kind")? {
        "dir" => (SourceKind::Dir, "path"),
        "zfs" => (SourceKind::Zfs, "dataset"),
        "rbd" => (SourceKind::Ceph, "pool"),
        other => return Err(format!("kind: {other:?} is not dir, zfs or rbd")),
    };
    let kind = source.pool_kind();
    let mut keys = vec!["name", "kind", place_key, "reserve"];
    keys.extend(["user", "config", "keyring"].iter().filter(|_| kind == PoolKind::Rbd));
    if let Some(key) = table.keys().map(|key| key.get_ref().as_ref()).find(|key| !keys.contains(key)) {
        return Err(unknown(&format!("of kind {kind} has no key {key:?}"), key, keys.into_iter()));
    }
    let name: PoolName = needed("name")?.parse().map_err(|error| format!("name: {error}"))?;
    if name.is_outside() {
        return Err("name: outside stands for the disks of imported VMs; choose another name".to_owned());
    }
    if name.is_default() {
        return Err("name: default is the pool in [node] data_dir; choose another name".to_owned());
    }
    let place = needed(place_key)?.trim_end_matches('/').to_owned();
    // A path of the configuration may have `..`.
    if kind != PoolKind::Dir || !place.starts_with('/') {
        PoolSource::new(source, &place).map_err(|why| format!("{place_key}: {why}"))?;
    }
    let ceph =
        (kind == PoolKind::Rbd).then(|| access(given("user")?, given("config")?, given("keyring")?)).transpose()?;
    let reserve =
        given("reserve")?.map(str::parse::<ByteSize>).transpose().map_err(|error| format!("reserve: {error}"))?;
    Ok(PoolSettings { name, kind, place, reserve, ceph, source: None })
}

fn access(user: Option<&str>, config: Option<&str>, keyring: Option<&str>) -> Result<CephAccess, String> {
    let user = user.map_or(CephAccess::USER, |user| user.trim_start_matches("client.")).to_owned();
    if !is_ceph_word(&user) {
        return Err(format!("user: {user:?} is not the name of a user of Ceph, such as waifud"));
    }
    let path = |key: &str, given: Option<&str>, default: PathBuf| match given {
        Some(path) if !path.starts_with('/') || !is_ceph_word(&path.replace('/', "a")) => {
            Err(format!("{key}: {path:?} is not an absolute path of letters, digits and _-."))
        }
        _ => Ok(given.map_or(default, PathBuf::from)),
    };
    let usual = CephAccess::usual(&user);
    let keyring = path("keyring", keyring, usual.keyring)?;
    Ok(CephAccess { config: path("config", config, usual.config)?, keyring, user })
}

/// The pools that have the name or the place of another one.
pub(super) fn overlaps(config: &Config) -> Vec<String> {
    let own = ["volumes", "images"].map(|name| config.node.data_dir.join(name));
    let overlaps = |(at, pool): &(usize, &PoolSettings)| {
        own.iter().any(|dir| Path::new(&pool.place).starts_with(dir))
            || config.pools[..*at].iter().any(|other| other.name == pool.name || other.place == pool.place)
    };
    let found = config.pools.iter().enumerate().filter(overlaps);
    found.map(|(_, pool)| format!("[[pool]] {} needs a name and a place of its own", pool.name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn errors(sections: &[&str]) -> String {
        let text: String =
            sections.iter().map(|keys| format!("[[pool]]\r\n{}\r\n", keys.replace(' ', "\r\n"))).collect();
        let errors = crate::config::parse(Path::new("a.toml"), &text, Vec::new(), Vec::new()).err().unwrap_or_default();
        errors.iter().map(|error| format!("{error}\n")).collect()
    }

    #[test]
    fn wrong_pools_are_named_with_their_line() {
        let good = "name='fast' kind='zfs' dataset='tank/a' reserve='20G'";
        assert_eq!(errors(&[good, "name='big' kind='dir' path='/srv/vms/'"]), "");
        assert_eq!(errors(&["name='ceph' kind='rbd' pool='vms' user='client.a' keyring='/etc/a.keyring'"]), "");
        assert!(errors(&[good, good]).contains("of its own"));
        expect![[r#"
            a.toml:1: [[pool]] kind: "lvm" is not dir, zfs or rbd
            a.toml:4: [[pool]] of kind zfs has no key "path"; there are dataset, kind, name, reserve
            a.toml:8: [[pool]] dataset: "/tank" is not a name such as tank or tank/data, without spaces
            a.toml:12: [[pool]] name: default is the pool in [node] data_dir; choose another name
            a.toml:16: [[pool]] needs the key path
            a.toml:19: [[pool]] pool: "vms/a" is not the name of a pool, such as vms
            a.toml:23: [[pool]] config: "/a:id=admin" is not an absolute path of letters, digits and _-.
        "#]]
        .assert_eq(&errors(&[
            "name='a' kind='lvm'",
            "name='a' kind='zfs' path='tank'",
            "name='a' kind='zfs' dataset='/tank'",
            "name='default' kind='dir' path='/a'",
            "name='a' kind='dir'",
            "name='a' kind='rbd' pool='vms/a'",
            "name='a' kind='rbd' pool='vms' config='/a:id=admin'",
        ]));
    }
}
