# What the other jq programs of `app` share.
#
# A stack is {request, config, files, compose_files, env_files, revisions, builds}. `config` is the output of `docker compose config`,
# in which each `$` is doubled.

# Ends the verb. `app` knows this exit code, and prints the object.
def refuse($error; $remedy): {$error, $remedy} | halt_error(7);

def lines: split("\n")[] | select(. != "");
def plain: split("$$") | join("$");
def below($directory): . == $directory or startswith($directory + "/");
def listed: if length > 4 then "\(.[:3] | join(", ")) and \(length - 3) more" else join(", ") end;

# An absolute path without `.` and `..`. Relative paths start in the project's directory.
def absolute:
  (if startswith("/") then . else "/srv/app/" + . end) | split("/")
  | reduce .[] as $part ([]; if $part == ".." then .[:-1] elif $part == "" or $part == "." then . else . + [$part] end)
  | "/" + join("/");

def relative:
  if . == "/srv/app" then "." elif below("/srv/app") then .[9:] elif below("/srv") then ".." + .[4:] else . end;

# Docker starts such a service again after any exit, so it has exited only if it was stopped.
def never_finishes: .restart | IN("always", "unless-stopped");

def replicas: .scale // .deploy.replicas // 1;

# The services of a stack, each with its name and its image.
def services:
  .config.name as $project | .config.services // {} | to_entries[]
  | .value + {name: .key, image: (.value.image // "\($project)-\(.key)")};

def images: [services | select(replicas > 0).image] | unique;

# The name under which Docker lists an image.
def reference:
  sub("^(index\\.)?docker\\.io/(library/)?"; "") | sub("^library/"; "")
  | if contains("@") then sub(":[^:/]*@"; "@") elif test(":[^/]*$") then . else . + ":latest" end;

# The input is Docker's list of images.
def image_id($name): ($name | reference) as $wanted | first(.[] | select(any(.RepoTags[]?, .RepoDigests[]?; . == $wanted)).Id) // null;

def service_name: (.Config.Labels // .Labels)["com.docker.compose.service"];
