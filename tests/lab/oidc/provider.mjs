// A real OpenID Connect provider for the suite `sso`: oidc-provider over HTTPS, with a CA of its own. As by its default,
// names and groups are only in userinfo, not in the ID token.
import { execFileSync } from "node:child_process";
import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import Provider from "oidc-provider";

const PORT = 9443;

function createCertificates(directory, address) {
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
  const leaf = `-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:${address} -CA ca.pem -CAkey ca.key`;
  for (const options of ["-subj /CN=ca -keyout ca.key -out ca.pem", `-subj /CN=id -keyout key -out cert ${leaf}`])
    execFileSync("openssl", `${request} ${options}`.split(" "), { cwd: directory, stdio: "pipe" });
  return { key: readFileSync(`${directory}/key`), cert: readFileSync(`${directory}/cert`) };
}

/** `accounts` has the groups of each name. The CA's certificate is written to `directory`. */
export async function startProvider({ directory, address, client, accounts }) {
  const issuer = `https://${address}:${PORT}`;
  const cookies = { keys: [randomUUID()] };
  let provider;

  /** The provider then neither uses nor publishes its previous key. */
  function rotateKey() {
    const key = generateKeyPairSync("rsa", { modulusLength: 2048 }).privateKey.export({ format: "jwk" });
    provider = new Provider(issuer, {
      clients: [client],
      jwks: { keys: [key] },
      cookies,
      claims: { profile: ["preferred_username"], groups: ["groups"] },
      findAccount: (_, name) => ({
        accountId: name,
        claims: () => ({ sub: name, preferred_username: name, groups: accounts[name] }),
      }),
      // The built-in pages load fonts from the internet.
      features: { devInteractions: { enabled: false } },
      renderError: (context, error) => Object.assign(context, { body: error }),
    });
  }

  /** The page on which a person chooses an account, or cancels. */
  async function interact(request, response) {
    const accountId = new URL(request.url, issuer).searchParams.get("as");
    if (!accountId) {
      const links = [...Object.keys(accounts), "cancel"].map((name) => `<p><a href="?as=${name}">${name}</a>`);
      return response.writeHead(200, { "content-type": "text/html" }).end(links.join(""));
    }
    if (accountId === "cancel") return provider.interactionFinished(request, response, { error: "access_denied" });
    const grant = new provider.Grant({ accountId, clientId: client.client_id });
    grant.addOIDCScope((await provider.interactionDetails(request, response)).params.scope);
    await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  }

  const server = createServer(createCertificates(directory, address), (request, response) =>
    (request.url.startsWith("/interaction/") ? interact : provider.callback())(request, response),
  );
  const start = () => once(server.listen(PORT, address), "listening");
  function stop() {
    const closed = once(server.close(), "close");
    server.closeAllConnections();
    return closed;
  }

  rotateKey();
  await start();
  return { issuer, ca: `${directory}/ca.pem`, rotateKey, start, stop };
}
