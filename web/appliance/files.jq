# Decides which sent files `app` installs, and writes shell commands for that.
#
# The record of sent files is {serial, entries}. An entry is {kind, mode, content, serial}, by its absolute path. `content` is a file's
# hash or a link's target, and `serial` counts the `up` that last changed it. An entry may also be `text` (the client stated no
# mode), `dropped` (it is no longer sent) or `writing` (its installation has begun).

include "common";

def parents: split("/") | range(3; length) as $count | .[:$count] | join("/");
def inside: absolute as $path | if $path | startswith("/srv/") then $path else
  refuse("the path \(tojson) is outside the project"; "use a path in the project's directory, or with one ../ before it") end;
def texts: .files // {} | to_entries[] | .key |= inside;

# Writes the text files of a request into the present directory, which stands for /srv.
def write_texts:
  [texts] | ([.[].key | parents] | unique) as $directories
  | (($directories[], .[].key) | "not_linked \("." + .[4:] | @sh)"),
    ($directories | _nwise(200) | select(length > 0) | "mkdir -p \(map("." + .[4:]) | @sh)"),
    (.[] | (.value | split("\u0000")) as $parts
      | "{ \($parts[:-1] | map("printf '%s\\0' \(@sh); ") | join(""))printf %s \($parts[-1] // "" | @sh); } > \("." + .key[4:] | @sh)");

# Reads the output of `describe`.
def described:
  reduce lines as $line ({};
    if $line | startswith("/") then
      ($line | split("//")) as [$mode, $name]
      | ($mode[1:] | split(" ")) as [$type, $mode]
      | .["/srv" + $name[1:]] = {kind: ({"8": "file", "4": "directory", a: "link"}[$type[:1]] // "special"), $mode}
        + if $type[:1] == "a" then {content: ($line | split("//")[2:] | join("//"))} else {} end
    else .["/srv" + $line[67:]].content = $line[:64] end);

# The record after an `up` of these files. Entries that the client has changed get the new serial.
def record($before; $request):
  ($before.serial + 1) as $serial
  | ([$request | texts.key | ., parents | {key: ., value: true}] | from_entries) as $texts
  | described
  | with_entries(
      $before.entries[.key] as $old | $texts[.key] as $text
      | if .value.kind == "special" or (.key | contains("\ufffd")) then
          refuse("\(.key | relative) cannot be sent: it is no file, directory or link, or its name is not UTF-8"; "rename or remove it")
        else . end
      | .value |= if $old.kind == .kind and $old.content == .content and ($old.writing | not)
            and ($old.mode == .mode or $text or $old.text) then $old | del(.dropped)
          else . + {$serial, $text} end)
  | {$serial, entries: (($before.entries // {} | map_values(.dropped = true)) + .)};

def changed: .serial as $serial | .entries | to_entries[] | select(.value.serial == $serial);

# A file that the client sends as the guest has rewritten it, as after an export, is no change.
def adopted($before; $guest):
  ($guest | described) as $guest
  | reduce changed as {$key, value: $new} (.; $before.entries[$key] as $old
      | if $new.kind == "file" and $old.kind == "file" and ($old.writing | not) and $old.content != $new.content
          and $guest[$key].content == $new.content and ($new.text or $guest[$key].mode == $new.mode)
        then .entries[$key].serial = $old.serial else . end);

# The guest's paths that matter: those that the client has changed, and the directories above them.
def to_inspect: [changed.key | ., parents] | unique[] | "." + .[4:];

# What to install, and what to remove first. `$guest` describes the paths of `to_inspect`; `$unused` has its empty directories.
def installation($before; $guest; $unused):
  ($guest | described) as $guest
  | ([$unused | lines | {key: ("/srv" + .[1:]), value: true}] | from_entries) as $empty
  | .entries as $entries
  | [changed | .key as $path | .value as $new | $before.entries[$path] as $old | $guest[$path] as $found
      | def is($other): $found.kind == $other.kind and $found.content == $other.content;
        (first($path | parents | select($guest[.].kind | . != null and . != "directory")
          | select($entries[.].serial != $new.serial)) // null) as $blocked
      | {$path, remove: ($found != null and ($found.kind != $new.kind or $found.kind == "link")), directory: ($found.kind == "directory")}
      | if $blocked then {conflict: $blocked}
        elif $found == null then .
        # Containers set the modes of their directories.
        elif $new.kind == "directory" and is($new) then select($old.kind == "directory")
        # Docker makes a directory for a mounted file that is missing.
        elif .directory then if $empty[$path] then . else {conflict: $path} end
        elif is($new) or is($old) or $old.writing then .
        elif $old.kind == $new.kind and $old.content == $new.content then empty
        else {conflict: $path} end]
  | ([.[].conflict | values] | unique) as $conflicts
  | if $conflicts == [] then . else
      refuse("the VM has its own version of \($conflicts | map(relative) | listed), which up does not overwrite";
        "undo your change or remove your copy; to replace the VM's, first run: waifuctl exec NAME -- mv \($conflicts[0] | @sh) \($conflicts[0] + ".old" | @sh)")
    end;

def names: map("." + .path[4:]) | sort[];

# The record while the files are written. After an interruption, their content is no sign of a change by the guest.
def while_writing($before; $installation):
  .entries as $entries | reduce $installation[].path as $path ($before; .entries[$path] = $entries[$path] + {writing: true, serial: 0});

def sent: .entries // {} | to_entries[] | select(.value.dropped | not);

# The last request with the present texts. The input is objects from paths to texts.
def exported($stack; $record; $registries):
  (reduce inputs as $some ({}; . + $some) | with_entries(select(.value | contains("\ufffd") or (split("\u0000") | length > 1) | not))) as $texts
  | $stack.request + {
      registries: ($registries // {} | map_values(select(.auth == null))),
      files: ($texts | with_entries(.key |= relative)),
      left_out: [$record | sent | select(.value.kind != "directory" and $texts[.key] == null).key | relative]};
