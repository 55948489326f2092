# The state of a stack, from Docker's details of its containers.

include "common";

def seconds: .[:19] + "Z" | fromdate;

def state($now; $stopped):
  .RestartCount as $restarts | .State
  | if .Restarting or (.Running and $restarts >= 3 and $now - (.StartedAt | seconds) < 30 and .Health.Status != "healthy") then
      if $restarts >= 3 then "restarting" else "starting" end
    elif .Paused then "stopped"
    elif .Running and .Health then .Health.Status
    elif .Running then if $now - (.StartedAt | seconds) > 30 then "running" else "starting" end
    elif $stopped or .Status != "exited" then "stopped"
    elif .ExitCode == 0 then "finished"
    else "failed" end;

# One entry for each container, and for each that is missing.
def entries($containers; $stopped):
  now as $now | services | {name, image} as $service | ($stopped or never_finishes) as $stopped
  | [$containers[] | select(service_name == $service.name)] as $own
  | ($own | sort_by(.Name)[] | $service + {state: state($now; $stopped), container: .}),
    (range(replicas - ($own | length)) | $service + {state: "missing"});

def problem:
  "\(.name) " + ({unhealthy: "is unhealthy", restarting: "keeps restarting", stopped: "is stopped", missing: "has no container",
    failed: "has failed with exit code \(.container.State.ExitCode)"}[.state] // empty);

# Docker forgets a kill for memory when it restarts the container, but the kernel's log has it.
def killed($kills; $uptime):
  .container | values | .Id as $id
  | (.State.OOMKilled and (.State.Running | not) and now - (.State.FinishedAt | seconds) < 3600)
    or any($kills | lines; (split("task_memcg=")[1] // "" | contains($id)) and $uptime - (capture("(?<at>[0-9]+)\\.").at | tonumber) < 3600);

# One step of the wait for health. `$memo` is the last step's. A service may fail until its neighbours are ready, so its restarts, and a
# failed check from before `$began`, count only from then on.
def verdict($containers; $memo; $began; $late):
  [entries($containers; false)] as $all
  | [$all[] | select(.state == "starting" and .container.RestartCount == 0 | not)] as $settled
  | (if $settled != $all then null else $memo // ([$all[].container | values
      | {key: .Id, value: (.RestartCount + if .State.Restarting then 0 else 1 end)}] | from_entries) end) as $memo
  | [$all[] | select(
      if .state == "restarting" then $memo != null and .container.RestartCount > $memo[.container.Id]
      elif .state == "unhealthy" then $memo != null or (.container.State.StartedAt | seconds) >= $began
      else .state | IN("failed", "stopped", "missing") end)] as $certain
  | [$all[] | select(.state | IN("healthy", "running", "finished") | not)] as $open
  # A service that waits for a broken one is no news.
  | (if $late then $open else $certain end | [.[] | select(.state | IN("stopped", "missing") | not)] as $causes
      | if $causes == [] then . else $causes end) as $bad
  | "memo=\($memo | tojson | @sh) open=\($open | map(.name) | unique | listed | @sh) bad=\($bad | map(.name) | unique | join(" ") | @sh)",
    "checks=\([$bad[] | .name as $name | .container.State.Health.Log[-1] | values
      | "The last check of \($name) has exited with \(.ExitCode): \(.Output | rtrimstr("\n"))\n"] | join("") | @sh)",
    "why=\($bad | map(first(select(.container.State.OOMKilled) | "\(.name) was killed for lack of memory") // problem
      // "\(.name) has not become healthy in time") | unique | listed | @sh)";

# `$paths` are the writable binds with their links resolved, and `$mounts` is /proc/mounts.
def outside($volumes; $paths; $mounts):
  def is_disk: test("^/dev/(disk/|mapper/|[hsv]d[a-z]|xvd|nvme|md|dm-|mmcblk|loop[0-9])");
  .config as $config
  | [$mounts | lines | split(" ") | {device: .[0], path: (.[1] | gsub("\\\\040"; " ")), type: .[2], writable: (.[3] | startswith("rw"))}] as $mounts
  | ($mounts | map(select(.path == "/")) | last.device) as $data
  | [$mounts[] | select(.writable and .device != $data and (.path | below("/var/lib/docker") | not))
      | select((.type | test("^(virtiofs|9p|nfs|cifs|smb|ceph|fuse($|\\.|blk))")) or (.device | startswith("/dev/"))).path] as $foreign
  | [(services | (.volumes[]? | select(.type == "volume" and .source != null and (.read_only | not)) | .source as $name | $config.volumes[$name]
        | (.name as $full | first($volumes[]? | select(.Name == $full) | .Options // {}) // .driver_opts)
        | select((.type // "" | test("^(nfs|cifs|smb|virtiofs|ceph)")) or (.device // "" | is_disk)) | $name),
      (.devices[]? | select(.permissions // "w" | contains("w")).source | select(is_disk))),
    ($paths | lines | . as $path | select(is_disk or any($foreign[]; . as $mount | ($path | below($mount)) or below($path | rtrimstr("/")))))]
  | unique;

# `$phase` is `updating`, `down`, `starting` (a verb or the boot is starting containers), `silent` (Docker does not answer) or `up`.
def status($containers; $phase; $disk; $kills; $uptime; $outside):
  ($disk | split(" ") | map(tonumber)) as [$block, $blocks, $free, $available]
  | (($blocks - $free) * 100 / ($blocks - $free + $available) | floor) as $full
  | [entries($containers; $phase == "down" or $phase == "updating")] as $all
  | [if $phase == "up" then $all[] | problem elif $phase == "silent" then "Docker does not answer" else empty end] as $problems
  | {
      health: {
        state: (if . == null then "empty" elif $problems != [] then "unhealthy" elif $phase != "up" then $phase
          elif any($all[]; .state == "starting") then "starting" else "healthy" end),
        problems: ($problems + [$all[] | select(killed($kills; $uptime)) | "\(.name) was killed for lack of memory"]
          + [select($full >= 90) | "the data disk is \($full) % full"] | unique)
      },
      services: [$all[] | {name, image, state} + (.container | {
        restarts: (.RestartCount // 0),
        ports: ([.NetworkSettings.Ports // {} | to_entries[] | .key as $inner | .value[]?
          | "\(if .HostIp | IN("", "0.0.0.0", "::") then "" else "\(.HostIp):" end)\(.HostPort):\($inner)"] | unique)
      } + if .State.Running then {since: (.State.StartedAt[:19] + "Z")} else {} end)],
      disk_size: ($block * $blocks),
      disk_free: ($block * $available),
      outside: $outside
    };
