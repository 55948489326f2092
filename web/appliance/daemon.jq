# The settings of Docker's daemon and of its client.

include "common";

def span:
  split("/") as [$address, $bits] | pow(2; 32 - ($bits // "32" | tonumber)) as $size
  | ($address | split(".") | reduce .[] as $byte (0; . * 256 + ($byte | tonumber))) | (. / $size | floor) * $size | [., . + $size];

# The first /16 is the default bridge's. Many Compose files expect it at 172.17.0.1.
def pools($taken):
  ($taken | map(span)) as $taken
  | def free: map(select(("\(.).0.0/16" | span) as [$from, $to] | all($taken[]; .[1] <= $from or .[0] >= $to)));
    first(["172.\(range(17; 32), 16)"], ["10.\(range(208; 224))"], ["198.18", "198.19"] | free | select(length > 1));

def daemon($networks; $routes; $mtu; $registries):
  pools($networks + [$routes | lines | select(test(" dev (docker0|br-)") | not) | capture("^(?<to>[0-9.]+(/([89]|[123][0-9]))?) ").to]) as $pools
  | {
      $mtu,
      "default-network-opts": {bridge: {"com.docker.network.driver.mtu": "\($mtu)"}},
      bip: "\($pools[0]).0.1/16",
      "default-address-pools": [$pools[1:][] | {base: "\(.).0.0/16", size: 22}],
      "log-driver": "local",
      "log-opts": {"max-size": "10m", "max-file": "3"},
      builder: {gc: {enabled: true, defaultKeepStorage: "2GB"}},
      "insecure-registries": [$registries | to_entries[] | select(.value.insecure).key]
    };

def merged_registries($known):
  ($known // {}) + with_entries(
    if .key | test("\\A([A-Za-z0-9][A-Za-z0-9.-]*|\\[[0-9a-fA-F:]+\\])(:[0-9]+)?\\z") then .
    else refuse("the name of a registry is not valid"; "give only its host and port, such as ghcr.io or nas:5000") end);

def client:
  {auths: with_entries(select(.value.auth) | .value |= {auth} | .key |= if IN("docker.io", "index.docker.io") then "https://index.docker.io/v1/" else . end)};

def write_certificates:
  to_entries[] | select(.value.ca) | "/etc/docker/certs.d/\(.key)" as $directory
  | "mkdir -p \($directory | @sh) && printf %s \(.value.ca | @sh) > \($directory | @sh)/ca.crt";
