# Turns a request into a stack and its plan, and a stack into the arguments and the override file of Compose.

include "common";

def is_sent($record): $record.entries[absolute] | . != null and (.dropped | not);

# The files that Compose would choose by itself if the directory had only the sent files.
def chosen_env_files($record):
  if .env_files | length > 0 then .env_files | map(absolute)
  else [(.compose_files[0] // "compose.yaml") + "/../.env" | absolute | select(is_sent($record))] end;

def chosen_compose_files($record; $dotenv):
  def first_sent: first(.[] | select(is_sent($record)));
  (.variables.COMPOSE_FILE // ([$dotenv | capture("(^|\n|\ufeff)(export +)?COMPOSE_FILE *= *[\"']?(?<list>[^\"'\r\n#]*[^\"'\r\n# ])"; "g").list] | last)) as $list
  | if .compose_files | length > 0 then .compose_files
    elif $list then [$list | splits("[:;]")]
    else [["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"] | first_sent]
      | if . == [] then refuse("no Compose file was sent"; "name the file compose.yaml, or give its name with -f") else . end
      | . + [["compose.override.yml", "compose.override.yaml", "docker-compose.override.yml", "docker-compose.override.yaml"] | first_sent]
    end
  | map(absolute);

# The stack before Compose has read it. The project keeps the name that it had at its first `up`, because volumes are named after it.
def draft($old; $record; $dotenv):
  {
    request: (del(.files, .archive, .registries, .at, .from, .within, .networks)
      | with_entries(select(.value | length > 0)) | .origin //= $old.request.origin | del(.origin | nulls)),
    config: {name: $old.config.name},
    compose_files: chosen_compose_files($record; $dotenv),
    env_files: chosen_env_files($record),
    networks: (.networks // $old.networks // [])
  };

def command:
  ["env", "-i", "HOME=/root", "PWD=/srv/app", (.request.variables // {} | to_entries[] | "\(.key)=\(.value)"),
    "PATH=/usr/sbin:/usr/bin", "DOCKER_CONFIG=\(env.DOCKER_CONFIG)", env.COMPOSE, "--host", env.DOCKER_HOST,
    (.config.name | values | "--project-name", .), (.compose_files[] | "--file", .),
    (.env_files | if . == [] then "/dev/null" else .[] end | "--env-file", .), (.request.profiles[]? | "--profile", .)] | @sh;

def local_path: values | plain | select(startswith("/")) | absolute;
def bound_directory: select(.driver_opts.o // "" | test("(^|,)r?bind(,|$)")).driver_opts.device | local_path;
def attached($config): ($config.secrets[.secrets[]?.source], $config.configs[.configs[]?.source]);
def mounted($config):
  (.volumes[]? | if .type == "bind" then .source | local_path else $config.volumes[.source // empty] | bound_directory end),
  (attached($config).file | local_path);
def built_from($config):
  .build | values | (.context, .additional_contexts[]?, $config.secrets[.secrets[]?.source].file | local_path),
    (select(.dockerfile != null and (.context | startswith("/")))
      | (if .dockerfile | startswith("/") then .dockerfile else "\(.context)/\(.dockerfile)" end | local_path) as $file
      | (.context | local_path) as $context | $file | select(below($context) | not));

# Adds Compose's view. A service's revision is a label, so Compose recreates it also for changes that it would overlook: mounted
# files and inline configs.
def completed($old; $record; $config):
  def entries($paths): ($paths | map(select(below("/srv")))) as $paths
    | [$record.entries | select($paths != []) | to_entries[] | select(.key | below($paths[])).value];
  .config = $config | . as $stack
  | if $config.services | length == 0 then refuse("the Compose files have no service to start"; "add a service, or enable a profile with --profile") else . end
  | .revisions = ([services
      | [del(.build, .pull_policy, .scale, .deploy.replicas, .profiles, .depends_on, .develop), [attached($config)],
          (entries([mounted($config)]) | map(.serial) | max),
          (select(any(attached($config); .environment)) | $stack.request.variables, $record.entries[$stack.env_files[]].content)] as $of
      | $old.revisions[.name] as $last
      | {key: .name, value: {$of, number: (if $last.of == $of then $last.number else $last.number + 1 end)}}] | from_entries)
  | .builds = ([services | select(.build) | (entries([built_from($config)]) | map(select(.dropped | not))) as $entries
      | {key: .name, value: {build, image, platform, serial: ($entries | map(.serial) | max), count: ($entries | length)}}] | from_entries);

# 172.17.0.1 is Docker's own address, which only containers reach.
def is_local: .host_ip // "" | startswith("127.") or . == "::1" or . == "172.17.0.1";
def numbers: .published // "" | tostring | split("-") | map(tonumber) | select(length > 0 and .[0] > 0) | range(.[0]; .[-1] + 1);
def published: services | select(.network_mode != "host" and replicas > 0) | .name as $service | .ports[]? | {protocol: "tcp"} + . + {$service};
def takes_ssh: any(published; .protocol == "tcp" and any(numbers; . == 22));

def forwards:
  [published | select(is_local | not) | select(.protocol == "tcp" or .protocol == "udp") | [.protocol, numbers] | [.[0]] + (.[1:][] | [.])]
  | reduce unique[] as [$protocol, $port] ([];
      if .[-1].protocol == $protocol and .[-1].last == $port - 1 then .[-1].last = $port else . + [{$protocol, first: $port, last: $port}] end)
  | map("\(.first)\(if .last > .first then "-\(.last)" else "" end)/\(.protocol)");

def devices: .devices[]? | (.source? // split(":")[0]) | plain;
def cpu_limit: .deploy.resources.limits.cpus // .cpus // 0 | tonumber;
def lacks_log_daemon: .logging.driver == "journald" or (.logging.driver == "syslog" and .logging.options["syslog-address"] == null);

def refuse_hardware($missing):
  services | select(replicas > 0) | .name as $name
  | (select((.runtime // "runc" | test("runc") | not) or .gpus or .deploy.resources.reservations.devices)
      | refuse("the service \($name) needs a GPU runtime, which apps do not have";
          "remove its `runtime` and its reserved devices, or run it in an ordinary VM with the GPU's driver")),
    (devices | select(IN($missing | lines))
      | refuse("the service \($name) needs the device \(.), which the VM lacks";
          "find it with `waifuctl device scan NODE`, name it with `waifuctl device add DEVICE --node NODE --usb ID` (or --pci, --disk), and add `--device DEVICE`"));

def externals($kind): .config[$kind][]? | select(.external).name | plain | select($kind == "volumes" or (IN("host", "bridge", "none") | not));

def warnings($old; $docker; $log; $cpus):
  ($log | lines | capture("level=warning msg=(?<text>\".*\")$").text | (fromjson? // .) | select(contains("`version` is obsolete") | not)),
  (externals("volumes") | select(IN($docker.volumes[]?.Name) | not) | "the external volume \(.) is not in the VM, so it is created empty"),
  (externals("networks") | select(IN($docker.networks[].Name) | not)
    | "the external network \(.) is not in the VM, so it is created; other apps are not on it"),
  (("volumes", "networks") as $kind | .config[$kind] // {} | to_entries[] | $old.config[$kind][.key] as $last
    | select($last.name == .value.name and ([$last, .value | [.driver, .driver_opts, .ipam, .internal]] | .[0] != .[1]))
    | "the \($kind[:-1]) \(.key) exists, and Docker keeps its old options; rename it to get the new ones"),
  (select(takes_ssh) | "the stack publishes port 22, so the VM's own SSH server is off; `waifuctl exec` still works"),
  ([published | select(is_local | not) | {service, target, port: "\(numbers)/\(.protocol)"}] | unique | group_by(.port)[] | select(length > 1)
    | "port \(.[0].port) is published more than once (\(map(.service) | unique | listed)), but the VM has only one address"),
  (published | select(is_local | not)
    | if .protocol != "tcp" and .protocol != "udp" then "port \(.target)/\(.protocol) of \(.service) gets no forward: only TCP and UDP do"
      else select([numbers] == []) | "port \(.target) of \(.service) has no fixed number in the VM, so it gets no forward; give it one, "
        + "or find it with `waifuctl compose ps` and run `waifuctl net forward add NAME PORT`" end),
  (services
    | (select(.network_mode == "host") | "\(.name) uses the VM's network, so its ports are unknown; open each with `waifuctl net forward add NAME PORT`"),
      (select(cpu_limit > $cpus) | "\(.name) may use \(cpu_limit) CPUs, but the VM has \($cpus)"),
      (select(lacks_log_daemon) | "\(.name) logs to Docker, because the VM has no \(.logging.driver)"));

def to_build($old; $images): . as $stack | services | select(.build and replicas > 0)
  | select($stack.builds[.name] != $old.builds[.name] or (.image as $image | $images | image_id($image) == null)).name;

def to_pull($images): [services | select(.build).image] as $built | services
  | select(replicas > 0 and (.image | IN($built[]) | not) and (.image as $image | $images | image_id($image) == null)).name;

# The services whose containers `compose up` would create, replace, start or remove.
def stale_services($old; $docker):
  . as $stack
  | (services | .name as $name | .image as $image | ($docker.images | image_id($image)) as $id | (never_finishes | not) as $may_finish
      | [$docker.containers[] | select(service_name == $name)] as $own
      | select(($own | length) != replicas or any($own[];
          .Labels["waifud.revision"] != ($stack.revisions[$name].number | tostring) or .ImageID != $id
          or (.State == "running" or .State == "restarting" or ($may_finish and (.Status | startswith("Exited (0)"))) | not))).name),
    to_build($old; $docker.images),
    ($docker.containers[] | service_name | select($stack.config.services[.] == null));

# A file that is no longer sent stays, so it counts only by its effect on the services. A new directory goes without saying unless it is empty.
def file_changes($before; $record):
  ([$record.entries | keys[] | {key: (split("/")[:-1] | join("/")), value: true}] | from_entries) as $filled
  | [$record.entries | to_entries[] | select(.value.serial == $record.serial and ($before.entries[.key] != null or ($filled[.key] | not)))
    | "file \(.key | relative)"]
  | if length > 20 then .[:19][], "\(length - 19) more files" else .[] end;

def plan($old; $before; $record; $docker; $registries; $log; $cpus; $unfinished):
  .config as $config | {
    images: images,
    ports: forwards,
    ports_before: ($old | forwards),
    paths: ([services | mounted($config), built_from($config) | relative] | unique),
    contexts: ([services | mounted($config), (.build.additional_contexts[]? | local_path)] as $whole
      | reduce (services.build | values | {dockerfile} + {path: (.context | local_path | select(IN($whole[]) | not) | relative)}) as $build
        ({}; .[$build.path] += [$build.dockerfile // "Dockerfile"])),
    changes: [
      file_changes($before; $record),
      (("variables", "profiles") as $key | select(.request[$key] != $old.request[$key]) | $key),
      (("compose_files", "env_files") as $key | select($old != null and .[$key] != $old[$key]) | "choice of \($key | sub("_"; " "))"),
      ($registries[0] | to_entries[] | select(.value != $registries[1][.key]) | "registry \(.key)"),
      ([stale_services($old; $docker)] | unique[] | "service \(.)"),
      ($unfinished | lines)],
    replaces_images: ([to_build($old; $docker.images)] as $built
      | any(services; .name as $name | .image as $image | any($old | services; .name == $name and (.image != $image or IN($built[]; $name))))),
    origin: $old.request.origin,
    warnings: ([warnings($old; $docker; $log; $cpus)] | unique)
  } | del(.origin | nulls);

# Anonymous volumes get names, because Docker prunes those without. Replicas must not share theirs, and `volumes_from` must not be hidden.
def named_volumes($image):
  select(replicas == 1) | .name as $service
  | [.volumes[]?.target, (.tmpfs | arrays[], strings | split(":")[0]) | absolute] as $taken
  | (.volumes[]? | select(.type == "volume" and .source == null)),
    (select(.volumes_from == null) | $image.Config.Volumes // {} | keys[] | select(startswith("/")) | absolute
      | select(IN($taken[]) | not) | {type: "volume", target: (split("$") | join("$$"))})
  | .source = "\($service)_\(.target | absolute | gsub("(?<other>[^A-Za-z0-9/])"; ".\(.other | explode[0]).") | gsub("/"; "-"))";

# `$details` are Docker's details of each image, in the order of `images`. JSON has no tags, so the lines are YAML.
def override($details; $cpus):
  . as $stack | ([images, $details] | transpose | map({key: .[0], value: .[1]}) | from_entries) as $images
  | "services:",
    (services | "  \(.name | tojson):", ("    " + (
      "labels: \({"waifud.revision": ($stack.revisions[.name].number | tostring)} | tojson)",
      ([named_volumes($images[.image])] | select(. != []) | "volumes: \(tojson)"),
      (select(.network_mode != "host").ports | select(any(.[]?; .host_ip != null and (is_local | not)))
        | "ports: !override \(map(if is_local then . else del(.host_ip) end) | unique_by([.host_ip, .published, .target, .protocol]) | tojson)"),
      (select(cpu_limit > $cpus) | (select(.cpus) | "cpus: \($cpus)"),
        (select(.deploy.resources.limits.cpus) | "deploy: {resources: {limits: {cpus: \"\($cpus)\"}}}")),
      (select(lacks_log_daemon) | "logging: !override {driver: local}")))),
    "volumes: \([services | named_volumes($images[.image]) | {key: .source, value: {}}] | from_entries | tojson)";

# Builds read the files as they were sent, because /srv keeps those that the client has deleted.
def build_override($record; $tree):
  def moved: if startswith("/srv") and (plain | absolute | . == "/srv" or is_sent($record)) then $tree + .[4:] else . end;
  {services: ([services | select(.build) | {key: .name, value: {build: (.build | {context: (.context | moved)}
    + if .additional_contexts then {additional_contexts: (.additional_contexts | map_values(moved))} else {} end)}}] | from_entries)};

# Shell commands that make what the stack needs and Docker does not make.
def preparations:
  .config as $config
  | (externals("volumes") | "provide volumes \({Name: .} | tojson | @sh) \(@uri | @sh)"),
    (externals("networks") | "provide networks \({Name: ., Attachable: true} | tojson | @sh) \(@uri | @sh)"),
    ((services | .volumes[]? | select(.type == "bind" and (.bind.create_host_path | not)).source | local_path), ($config.volumes[]? | bound_directory)
      | "[ -e \(@sh) ] || mkdir -p \(@sh)");

def writable_paths: .config as $config | [services | select(replicas > 0) | .volumes |= [.[]? | select(.read_only | not)] | del(.secrets, .configs)
  | mounted($config)] | unique[];
