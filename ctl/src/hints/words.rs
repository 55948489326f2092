//! The words of virsh, qm, Incus, Docker, kubectl and our own panel, and what they are called here.
//!
//! A word never leads to a command that destroys more than it does at home. Where it means several things, the tip says which is
//! which, the mildest first.

/// The commands before the word, the words, and our command. A text with a quote is shown as it is. `NAME` stands for any word
/// that is no command.
const WORDS: &[(&str, &str, &str)] = &[
    (
        "",
        "destroy",
        "'waifuctl stop --force' cuts the power, as virsh does. 'waifuctl delete' removes the VM and its disks, as qm does",
    ),
    ("", "undefine unmanage", "'waifuctl release' takes a VM out of the cluster, and keeps its disks"),
    ("", "kill", "stop --force"),
    ("", "reset", "reboot --force"),
    ("", "shutdown poweroff halt", "stop"),
    ("", "boot poweron", "start"),
    ("", "up", "'waifuctl start' starts a VM, and 'waifuctl compose up' the Compose file of this directory"),
    ("", "down", "'waifuctl stop' stops a VM, and 'waifuctl compose down' the containers of an app"),
    (
        "",
        "docker docker-compose podman container containers app apps stack",
        "'waifuctl compose up' runs a Compose file, and 'waifuctl create --image' one image",
    ),
    ("compose", "stop kill", "compose down"),
    ("compose", "start build create", "compose up"),
    ("compose", "restart", "'waifuctl compose down' and 'waifuctl compose up', or 'waifuctl reboot' for the whole VM"),
    ("compose", "pull upgrade", "compose update"),
    ("compose", "ls list", "list"),
    ("compose", "rm delete", "'waifuctl compose down' stops an app. 'waifuctl delete' removes it with its data"),
    ("compose", "run", "'waifuctl compose exec' uses a running container, and 'waifuctl run --image' a new VM"),
    ("compose up", "--pull", "compose update"),
    ("compose up", "--force-recreate", "only what differs is recreated; 'waifuctl reboot' restarts all"),
    ("compose down", "-v --volumes --rmi", "this command keeps all data; 'waifuctl delete' removes the app with it"),
    ("compose ps", "-a --all", "'waifuctl compose ps' shows stopped containers too"),
    ("", "suspend freeze", "pause"),
    ("", "unpause dompmwakeup", "resume"),
    ("", "save managedsave hibernate", "'waifuctl pause' holds a guest in memory; that is not saved to a disk"),
    ("", "move mv", "migrate"),
    (
        "",
        "status info describe inspect dominfo domstate pending",
        "'waifuctl show' is for a VM, and 'waifuctl cluster status' for the cluster",
    ),
    ("", "ps vms vm instance", "list"),
    ("", "get", "'waifuctl list' lists the VMs, and 'waifuctl node list' the nodes"),
    ("", "new init define", "create"),
    ("", "cp scp push pull", "'waifuctl file push' and 'waifuctl file pull' copy files; 'waifuctl copy' copies a VM"),
    ("", "recreate rebuild", "'waifuctl reinit' resets the root disk, whose data is lost"),
    ("", "rollback revert snapshot-revert", "snapshot restore"),
    (
        "",
        "restore qmrestore",
        "'waifuctl backup restore', 'waifuctl snapshot restore', or for a file of Proxmox 'waifuctl import'",
    ),
    ("", "snapshots snapshot-list listsnapshot", "snapshot list"),
    ("", "snapshot-create snapshot-create-as snap commit", "snapshot create"),
    ("", "snapshot-delete delsnapshot", "snapshot delete"),
    ("", "vzdump dump", "backup create"),
    ("", "image images iso pveam", "template list"),
    ("", "publish", "template add --from-vm"),
    ("", "storage pool-list pvesm", "pool list"),
    ("", "volume volumes vol-list domblklist", "disk list"),
    ("", "attach-disk", "disk add"),
    ("", "detach-disk unlink", "disk detach"),
    ("", "importdisk", "'waifuctl import' makes a new VM of a disk's file"),
    ("", "sso oidc openid realm ldap", "cluster sso show"),
    (
        "",
        "whoami logout",
        "'waifuctl context list' shows where you are logged in, and 'waifuctl context remove' forgets that",
    ),
    ("cluster", "oidc openid realm", "cluster sso show"),
    ("", "rmi", "template delete"),
    ("", "unlock", "there are no locks; 'waifuctl task list' shows what a VM waits for"),
    ("", "move-disk move_disk blockcopy", "disk move"),
    ("", "change-media", "cd insert"),
    ("", "network networks net-list", "net list"),
    ("", "port port-forward expose proxy", "net forward add"),
    (
        "",
        "firewall ufw acl iptables nft pve-firewall allow deny block isolate",
        "'waifuctl net allow' and 'waifuctl net isolate' add rules, and 'waifuctl net rule list' lists them",
    ),
    ("", "domifaddr", "ip"),
    ("", "tag tags annotate", "label"),
    ("", "alert alerts notifications", "notify show"),
    ("", "setmem setmaxmem setvcpus blockresize", "resize"),
    ("", "scale", "'waifuctl create --count' makes several VMs, and 'waifuctl resize' changes the size of one"),
    ("", "autostart update patch", "set"),
    ("", "domrename", "rename"),
    ("", "dumpxml", "export"),
    ("", "attach terminal", "console"),
    ("", "vncdisplay domdisplay vncproxy screen", "vnc"),
    ("", "guest agent qemu-agent-command", "exec"),
    ("", "stats domstats", "top"),
    ("", "nodes nodeinfo hosts", "node list"),
    ("", "drain empty evacuate", "node evacuate"),
    ("", "cordon", "node cordon"),
    ("", "uncordon", "node uncordon"),
    ("", "pvecm cluster-info", "cluster status"),
    ("", "remote", "context add"),
    ("", "operation operations tasks", "task list"),
    ("", "ha ha-manager", "set --failover"),
    ("", "pvesr replication", "replicate"),
    ("", "ui gui web webui dashboard", "panel"),
    ("snapshot", "NAME take", "snapshot create"),
    ("snapshot", "rollback revert", "snapshot restore"),
    ("backup", "NAME run now", "backup create"),
    (
        "config",
        "NAME show edit device",
        "'waifuctl config' is for waifuctl itself. For a VM, use 'waifuctl show', 'waifuctl set' and 'waifuctl resize'",
    ),
    ("config", "use-context get-contexts current-context", "context list"),
    ("node", "drain empty", "node evacuate"),
    (
        "node",
        "add join create",
        "'waifuctl cluster token create' prints a token; give it to waifud join on the new machine",
    ),
    ("node", "reboot restart", "cluster reboot"),
    ("node", "update updates upgrade", "cluster update"),
    (
        "cluster",
        "add join",
        "'waifuctl cluster token create' prints a token; give it to waifud join on the new machine",
    ),
    ("cluster", "show info", "cluster status"),
    ("cluster", "list nodes", "node list"),
    ("cluster", "evacuate", "node evacuate"),
    ("net", "firewall ufw acl policy", "net rule list"),
    (
        "net",
        "deny block drop reject",
        "a VM that 'waifuctl net allow' names accepts nothing else; 'waifuctl set --outside' limits what a VM reaches",
    ),
    ("net rule", "add create allow", "net allow"),
    ("run", "--rm", "the VM is always deleted, so leave out '--rm'"),
    ("run", "-v --volume --mount", "'waifuctl run --copy-in' and 'waifuctl run --copy-out' copy files"),
    ("run", "--network --net", "run --outside"),
    ("run", "-i", "the input is always passed on; for a terminal, use 'waifuctl create' and 'waifuctl shell'"),
    ("pool", "define", "pool add"),
    ("disk", "show", "'waifuctl show' lists a VM's disks"),
    ("disk", "resize", "disk grow"),
    ("disk", "unlink", "disk detach"),
    ("disk", "import", "import"),
    ("template", "pull download import upload copy", "template add"),
    ("template", "NAME", "template add --from-vm"),
    ("template", "available search", "template catalog"),
    ("context", "show current", "'waifuctl context list' shows which one is in use"),
    ("context", "switch", "context use"),
    ("create", "--iso --cdrom", "'waifuctl template add --file' takes the ISO; then give its name as --template"),
    (
        "create",
        "--password --cipassword",
        "a password is part of '--user-data' (see cloud-init.md); '--ssh-key' is simpler",
    ),
    ("create", "--cores --vcpus --cpu --sockets", "create --cpus"),
    ("create", "--ram --mem", "create --memory"),
    ("create", "--storage", "create --pool"),
    ("create", "--target", "create --node"),
    ("create", "--network --net0", "create --bridge"),
    ("create", "--sshkeys", "create --ssh-key"),
    ("set", "--cores --vcpus --cpu --sockets", "resize --cpus"),
    ("resize", "--cores --vcpus --cpu --sockets", "resize --cpus"),
    ("set", "--onboot", "set --autostart"),
    ("set", "--tags", "label"),
    ("set", "--network --net0", "set --bridge"),
    ("copy", "--full", "a copy is always full, so leave out '--full'"),
    ("exec", "-i -t", "shell"),
    ("backup schedule", "--time --starttime --schedule --dow", "backup schedule --at"),
    ("snapshot schedule", "--time --starttime --schedule --dow", "snapshot schedule --at"),
    ("list", "--all -a -A", "'waifuctl list' shows stopped VMs too"),
    ("start", "--all", "the pattern '*' stands for all VMs"),
    ("stop", "--all", "the pattern '*' stands for all VMs"),
    ("reboot", "--all", "the pattern '*' stands for all VMs"),
    ("migrate", "--live --online --with-local-disks", "'waifuctl migrate' moves a running VM live, with its disks"),
    ("migrate", "--target", "migrate --to"),
];

pub(super) fn tip(path: &[&str], word: &str) -> Option<String> {
    let path = path.join(" ");
    let (.., ours) =
        WORDS.iter().find(|(before, words, _)| *before == path && words.split(' ').any(|known| known == word))?;
    Some(if ours.contains('\'') { (*ours).to_owned() } else { format!("use 'waifuctl {ours}'") })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Cli;

    #[test]
    fn words_are_not_ours_and_lead_to_commands_that_exist() {
        let mut tree = Cli::tree();
        tree.build();
        let exists = |line: &str| {
            let step = |at: &'_ clap::Command, word: &str| match word.strip_prefix("--") {
                Some(long) => at.get_arguments().any(|arg| arg.get_long() == Some(long)).then(|| at.clone()),
                None => at.find_subcommand(word).cloned(),
            };
            line.split_whitespace().try_fold(tree.clone(), |at, word| step(&at, word)).is_some()
        };
        let mut wrong = Vec::new();
        for (before, words, _) in WORDS {
            let text = tip(&Vec::from_iter(before.split_whitespace()), words.split(' ').next().unwrap()).unwrap();
            let ours = text.split("'waifuctl ").skip(1).filter_map(|rest| rest.split('\'').next());
            wrong.extend(ours.chain([*before]).filter(|line| !exists(line)).map(str::to_owned));
            wrong.extend(words.split(' ').map(|word| format!("{before} {word}")).filter(|line| exists(line)));
        }
        assert_eq!(wrong, Vec::<String>::new());
    }
}
