// The WireGuard configuration of a laptop or phone, as `waifuctl net peer add` writes it.

/** Resolvers use at most three name servers. */
const NAME_SERVERS = 3;

/**
 * @param {Api.Net} net @param {string} ip the peer's address
 * @param {{privateKey?: string, forApp?: boolean}} options apps on phones and macOS refuse `PostUp`
 */
export function wireguardConfig(net, ip, { privateKey, forApp }) {
  const nodes = net.nodes.filter((node) => node.mesh);
  const servers = nodes.slice(0, NAME_SERVERS).map((node) => node.gateway);
  const rows = [
    "[Interface]",
    privateKey ? `PrivateKey = ${privateKey}` : "# PrivateKey = (keep the key from your first configuration)",
    `Address = ${ip}/32`,
    "MTU = 1420",
  ];
  // wg-quick runs this line as root, so nothing but a domain and addresses may enter it.
  if (!forApp && servers.length && [net.domain, ...servers].every((text) => /^[a-z0-9.-]+$/.test(text))) {
    rows.push(
      "# Remove the next line for apps on phones and macOS, which refuse it.",
      `PostUp = resolvectl domain %i ${net.domain} && resolvectl default-route %i no && resolvectl dns %i ${servers.join(" ")} || true`,
    );
  }
  for (const { mesh, subnet, foreign_addresses = [] } of nodes) {
    const networks = [subnet, ...foreign_addresses.map((address) => `${address}/32`)];
    rows.push(
      "",
      "[Peer]",
      `PublicKey = ${mesh?.key}`,
      `Endpoint = ${mesh?.endpoint}`,
      `AllowedIPs = ${networks.join(", ")}`,
      "PersistentKeepalive = 25",
    );
  }
  return `${rows.join("\n")}\n`;
}
