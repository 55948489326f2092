//! The help topics that are not commands, such as `waifuctl help filters`.

use waifud_api::exit::Exit;

pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) text: fn() -> String,
}

/// All topics, the most useful first.
pub(super) const ALL: [Topic; 8] = [
    Topic { name: "output", about: "output formats, columns, colours, watching", text: || OUTPUT.to_owned() },
    Topic { name: "filters", about: "selecting VMs and table rows", text: || FILTERS.to_owned() },
    Topic { name: "contexts", about: "working with several clusters, from any machine", text: || CONTEXTS.to_owned() },
    Topic { name: "waiting", about: "what commands wait for, and what Ctrl-C does", text: || WAITING.to_owned() },
    Topic { name: "ssh", about: "how waifuctl ssh chooses user, route and host key", text: || SSH.to_owned() },
    Topic { name: "cloud-init", about: "how to configure guests at boot", text: || CLOUD_INIT.to_owned() },
    Topic { name: "exit-codes", about: "the exit codes of waifuctl", text: exit_codes },
    Topic { name: "environment", about: "environment variables and files", text: || ENVIRONMENT.to_owned() },
];

pub(super) fn list() -> String {
    let line = |topic: &Topic| format!("  waifuctl help {:12} {}\n", topic.name, topic.about);
    ALL.iter().map(line).collect()
}

pub(super) fn exit_codes() -> String {
    let lines: String = Exit::ALL.iter().map(|exit| format!("{:3}  {}\n", exit.code(), exit.meaning())).collect();
    format!(
        "Exit codes of waifuctl:\n\n{lines}\nResults are printed on stdout, everything else on stderr.\n\
         waifuctl exec and waifuctl run return the exit code of the command, and waifuctl ssh that of ssh.\n\
         waifuctl doctor returns 1 if it finds a problem, and waifuctl net check if the answer is no.\n\
         waifuctl apply --check returns 7 if the cluster differs from the files.\n"
    )
}

const OUTPUT: &str = "\
Results go to stdout, everything else to stderr. -o selects the format:

  table  aligned columns with short values, such as 4 GiB and 12min (default on a terminal)
  wide   the same with more columns
  json   JSON as the API returned it, with full names and values. Lists are arrays; streams are one object a line
  yaml   the same as YAML
  csv    all columns with full values and a header (RFC 4180)
  name   names only, one a line

In a pipe and without -o: full values separated by tabs, without a header; sizes in bytes, times in RFC 3339.

  waifuctl ls | while IFS=$'\\t' read -r name status node rest; do …; done
  waifuctl ls -o json | jq -r '.[] | select(.status.pending) | .name'
  waifuctl ls --columns name,ip,labels

In csv, a cell that a spreadsheet would take for a formula gets an apostrophe in front: one that begins with =, +, @, a
tab or CR, or with - unless it is a number or - alone. On a terminal, csv and name show control characters as spaces;
name always shows line ends as spaces. json has the exact values.

The JSON is described by /api/v1/openapi.json. Fields may be added, but are never renamed or removed. A missing field
means that the value is unknown.

The output of these commands is not in that description; a field with ? may be missing:

  apply:            kind, name, action, outcome, error?, fields?, notes?
  apply --dry-run:  kind, name, action, node?, fields?, why?, notes?
  config list:      key, value
  context list:     name, current, hosts, token_file?, ca_file?, jump?
  doctor:           subject, check, verdict, seen, means?, remedy?
  ip:               name, ip
  version:          version

With --watch, list and show keep running until Ctrl-C. On a terminal they redraw the table in place. In a pipe they
print one line for each change; with -o json: {\"change\":\"there|changed|gone\",\"vm\":{…}}. They follow the
cluster's events, and poll every 2 seconds while no events can be received.

To change the default format on terminals: waifuctl config set output wide. This does not affect pipes.
";

const CONTEXTS: &str = "\
A context describes how to reach a cluster: the addresses of its nodes, the CA to trust, and a token.

  waifuctl login https://n1:7443,https://n2:7443 --name home
      shows the fingerprint of the cluster's CA to confirm, asks for a token, and saves both in the context home
  waifuctl context list
  waifuctl context use work
  waifuctl --context home ls

On a node, root and the group waifud need no context: by default waifuctl uses the local socket. There, login and
context add do not change the default; waifuctl context use NAME does, and waifuctl context use --local goes back.
Create the token on a node:          waifuctl token create --role operator --for laptop
  limited to VMs with a label:       waifuctl token create --role operator --scope team=web
Compare the fingerprint on a node:   waifuctl cluster status

If there are several hosts, waifuctl uses the first that answers, and switches to the next when that one becomes
unreachable. wait and events --follow then continue where they were, without losing or repeating anything.

The first of these that is set is used: --host, --context, WAIFU_HOST, WAIFU_CONTEXT, waifuctl context use, the local
socket. A context's token and CA are only used for its own hosts. Everything is stored in $XDG_CONFIG_HOME/waifu
(~/.config/waifu): config.toml, NAME.token (readable only by you) and NAME.ca.pem.
";

const WAITING: &str = "\
Commands that change a VM wait until the change is complete. They show each phase and how long it took: with a running
clock on a terminal, otherwise one line for each completed phase. With --quiet they show nothing.

  --wait WHAT     create: running, ip, ssh or cloud-init, as in waifuctl wait [default: until cloud-init has started]
  --no-wait       do not wait; print how to follow the operation
  --timeout 10m   how long to wait [default: 5m; to change it: waifuctl config set timeout 10m]
  Ctrl-C          stops waiting, but not the operation; prints how to follow it, and begins no other. Exit code 6

Snapshots, copies, backups, restores, imports and downloads are tasks. After Ctrl-C, find them with
waifuctl task list --all. With --no-wait, their commands differ:

  backup create, snapshot restore, import libvirt   return once the work has begun
  copy, backup restore, import FILE                 wait until the disks are copied, but not for the VM to start
  snapshot create and delete, backup verify         wait until the end
  template add and refresh                          wait until the end

If the wait times out, the exit code is 6. This is not a failure: the operation continues. If the VM's node is silent,
waifuctl says so and keeps waiting until the timeout: the node completes the operation when it is back. For scripts:

  waifuctl wait NAME --for running      the VM runs
  waifuctl wait NAME --for ip           … and its guest is reachable at its address, which is printed
  waifuctl wait NAME --for ssh          … and its SSH server answers
  waifuctl wait NAME --for cloud-init   … and cloud-init has finished
  waifuctl wait NAME --for stopped      the VM is stopped
  waifuctl wait NAME --for gone         the VM is deleted

A guest reports to its node when cloud-init has finished, if it was configured to (waifuctl help cloud-init). waifuctl
also asks cloud-init in the guest, through the guest agent or else over SSH, and uses whichever answers first. The
report only says that cloud-init has finished, not that everything succeeded; cloud-init itself also says whether it
failed. With an SSH option (-i, -l, …), waifuctl wait asks over SSH only.
";

const SSH: &str = "\
waifuctl ssh NAME [-- COMMAND] runs ssh with what the cluster knows about the VM:

  user      --login; else the user created by the VM's cloud-config; else the default user of its template
            (waifuctl template set NAME --user); else waifuctl config set user
  route     direct if this machine has a route to the VM: as a node, as a peer (waifuctl net peer add), or through
            Tailscale. Otherwise through a jump host (ssh -J): --jump, else the context's jump host, else the node
            that answers. A VM that rules close (waifuctl net allow) needs a rule for this machine, or a node as --jump
  host key  stored in $XDG_STATE_HOME/waifu/known_hosts (~/.local/state/waifu), separately for each time a VM was
            created or recreated. A recreated VM with the same name and address therefore causes no warning; an
            unexpected new key does

  waifuctl ssh web-1 --print     only prints the command
  waifuctl ssh web-1 -- uptime   returns the exit code of the command

waifuctl shell NAME does the same, but opens the serial console if SSH does not work. waifuctl exec and waifuctl file
need neither a network nor a user in the guest, only its guest agent.
";

const ENVIRONMENT: &str = "\
Environment variables that waifuctl reads. Command-line options take precedence:

  WAIFU_HOST        API endpoint: unix:/path or https://host[:port], several separated by commas (--host)
  WAIFU_CONTEXT     context to use (--context)
  WAIFU_TOKEN_FILE  file with an API token (--token-file)
  WAIFU_TOKEN       an API token
  WAIFU_CA_FILE     file with the CA certificate for https endpoints (--ca-file)
  VISUAL, EDITOR    editor for waifuctl edit, interpreted by the shell: code --wait
  NO_COLOR          if set, disables colours
  CLICOLOR_FORCE    if set and not 0, enables colours in pipes too
  XDG_CONFIG_HOME   directory of waifu/config.toml, with contexts and defaults [~/.config]
  XDG_STATE_HOME    directory of waifu/known_hosts, with the guests' host keys [~/.local/state]

Without any of these, --host or a context, waifuctl uses the local socket /run/waifud/api.sock, which is open to root
and the group waifud. Tokens are only sent to https endpoints.
";

const CLOUD_INIT: &str = "\
How to configure guests with cloud-init:

  user-data       create -u FILE, edit NAME: #cloud-config, a #! script, MIME multipart or any other format of
                  cloud-init, at most 64 KiB, passed on unchanged. Invalid YAML is rejected with its line number; keys
                  that cloud-init does not know cause a warning.
  network-config  --network-config FILE; without it the guest uses DHCP.
  SSH keys        --ssh-key FILE; for the default user of the image. For all your new VMs:
                  waifuctl config set ssh-keys ~/.ssh/id_ed25519.pub
  datasource      --datasource no_cloud|ec2|open_stack: the cloud that the VM's firmware reports, and therefore the
                  metadata that a stock image asks for. Every guest can read all documents at http://169.254.169.254.
  imds            --imds v2: require a session token for the EC2 metadata.

Every guest also gets the cluster's own documents: waifuctl cluster cloud-init edit. A VM's user-data is merged over
them.

If the cluster has no vendor-data of its own, guests get vendor-data that makes them report to their node when
cloud-init has finished (phone_home, to 169.254.169.254); waifuctl show then displays it. This does not work with ec2,
--imds v2 or a network-config, or if the user-data has its own phone_home, which takes precedence: then only the guest
knows. The vendor-data also installs the guest agent on Debian and Ubuntu. To decline that, add to the user-data:
vendor_data: {prefix: 'true'}

cloud-init runs most steps only once for each instance-id. When you edit a VM's documents, choose what should happen:

  --keep   keep the instance-id. Completed steps are not repeated; only what cloud-init reads on every boot takes
           effect.
  --rerun  set a new instance-id. At the next boot cloud-init runs everything again: users, packages, runcmd.

Changes take effect at the next boot: waifuctl reboot NAME. waifuctl reinit NAME starts from a new root disk, where
cloud-init runs everything as on the first boot.
";

const FILTERS: &str = "\
Filters select what is listed. If there are several terms, all must match:

  node=n1            placed on this node
  status=running     with this last known state: pending, fetching, preparing, running, paused, stopping, stopped,
                     crashed, failed, deleting, unknown (its node is silent)
  template=debian-12 created from this template
  id=ec2b1f0e-…      has this id
  safety=short       with this state in waifuctl safety: safe, healing, short, none
  label.env=prod     with this label
  label.env=prod,team=web   with both labels; a comma is part of a value unless another label follows it
  web                with a name that contains this text
  'web-*'            with a name that matches; * stands for any characters, and quotes keep it from the shell

Put values with spaces in double quotes: label.team=\"two words\".

  waifuctl list node=n1 status=running label.env=prod
  waifuctl list -N n1 --status running -l env=prod     the same with options

start, stop, reboot, pause, resume, delete, protect, unprotect and label act on all VMs that match a pattern or a label:

  waifuctl stop 'web-*'
  waifuctl delete -l app=shop --dry-run
  waifuctl label 'web-*' -l env=test tier=web

They name the selected VMs, ask once before data is lost, and report a result for each. In scripts, --if-exists makes a
missing VM no failure; create and template add have --if-not-exists.

Other lists can be filtered by their columns, with full values, and by label.KEY if their objects have labels:

  waifuctl node list role=voter status=alive -l zone=a
  waifuctl template list 'debian-*'
  waifuctl token list role=admin
";
