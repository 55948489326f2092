// Single sign-on with three real nodes and a real provider, which runs in this script. tests/tests/daemons/sso.rs starts it.
//
//   SSO_ADDRESSES     the addresses of n1, n2 and n3, and the floating one, separated by spaces
//   SSO_SELF          the address at which the nodes reach the provider
//   SSO_TOKEN         an admin's token
//   SSO_FINGERPRINT   that of the cluster's CA
//   SSO_WAIFUCTL      the program
//
// The script prints `kill the holder` when the caller must kill the daemon that has the floating address.
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { startProvider } from "../../../../tests/lab/oidc/provider.mjs";
import { accountMenu, signIn as signInWithToken } from "./real/sign-in.mjs";
import {
  button,
  closeDialog,
  closed,
  dialog,
  field,
  inspect,
  launch,
  link,
  MARKUP,
  newPage,
  row,
  runSteps,
  SOON,
  sees,
  submit,
  visit,
} from "./support.mjs";

const { SSO_ADDRESSES, SSO_SELF, SSO_TOKEN, SSO_FINGERPRINT, SSO_WAIFUCTL } = process.env;
const origins = SSO_ADDRESSES.split(" ").map((address) => `https://${address}:7443`);
const [n1, n2, n3, floating] = origins;
const SIGN_IN = `Sign in with ${SSO_SELF}`;
/** Both sides must encode these characters in the same way. */
const SECRET = "a secret+with/signs:%=";

const directory = mkdtempSync(`${tmpdir()}/sso-`);
const provider = await startProvider({
  directory,
  address: SSO_SELF,
  client: { client_id: "waifud", client_secret: SECRET, redirect_uris: origins.map((origin) => `${origin}/sign-in`) },
  accounts: { administrator: ["team-web", "admins"], member: ["staff", "team-web"], stranger: ["sales", MARKUP] },
});
const browser = await launch();

function file(name, text) {
  writeFileSync(`${directory}/${name}`, text);
  return `${directory}/${name}`;
}

/** Runs waifuctl with the settings in one home directory. No argument contains a space. */
function waifuctl(home, line) {
  const HOME = `${directory}/home-${home.replace(/\W/g, "")}`;
  mkdirSync(HOME, { recursive: true });
  return promisify(execFile)(SSO_WAIFUCTL, line.split(" "), { env: { HOME }, timeout: SOON });
}

/** Repeats a check until it passes. */
async function eventually(check) {
  for (const deadline = Date.now() + SOON; ; await setTimeout(100)) {
    try {
      return await check();
    } catch (error) {
      if (Date.now() > deadline) throw error;
    }
  }
}

/** Waits until each node has applied a change. */
async function allShow(pattern) {
  for (const node of [n1, n2, n3])
    await eventually(async () => assert.match((await waifuctl(node, "cluster sso show -o json")).stdout, pattern));
}

/** Opens a page in a browser that neither the cluster nor the provider knows, and signs in. */
async function signIn(page, url, account) {
  await page.goto("about:blank");
  await page.context().clearCookies();
  await page.goto(url);
  await button(page, SIGN_IN).click();
  await link(page, account).click();
}

const isLive = (page) => sees(page, /^n\d, live/);
const alert = (page) => page.getByRole("alert");
const rules = (page) => page.getByRole("table", { name: "Rules for groups" });

/** Starts `waifuctl login --sso`, and returns the code that it shows. */
async function startLogin(home, origin) {
  const ended = waifuctl(home, `login ${origin} --sso --fingerprint ${SSO_FINGERPRINT}`);
  // A step awaits it later.
  ended.catch(() => {});
  let printed = "";
  ended.child.stderr.on("data", (text) => {
    printed += text;
  });
  const code = await eventually(() => /\/approve\?code=(\S+)\s/.exec(printed)?.[1] ?? assert.fail(printed));
  return { code, ended };
}

const member = await newPage(browser);
const visitor = await newPage(browser);

const setupSteps = {
  async "sso set names an unknown CA, a trailing slash and a wrong secret"() {
    const token = file("token", SSO_TOKEN);
    for (const origin of origins)
      await eventually(() =>
        waifuctl(origin, `login ${origin} --fingerprint ${SSO_FINGERPRINT} --token-file ${token}`),
      );
    const set = (issuer, secret, ca = ` --provider-ca ${provider.ca}`) =>
      waifuctl(
        n1,
        `cluster sso set --issuer ${issuer} --client-id waifud --secret-file ${file("secret", secret)}${ca}`,
      );
    await assert.rejects(set(provider.issuer, SECRET, ""), { stderr: /signed by an unknown CA/ });
    await assert.rejects(set(`${provider.issuer}/`, SECRET), { stderr: /without a slash at the end/ });
    await assert.rejects(set(provider.issuer, "wrong"), { stderr: /does not accept the client's id or secret/ });
    assert.doesNotMatch((await set(provider.issuer, SECRET)).stderr, /refuses these redirect URIs/);
    await waifuctl(n1, "cluster sso map admins --role admin");
    for (const team of ["web", "db"])
      await waifuctl(n1, `create -t disk -n ${team}-1 -m 64M -d 16M --no-start --label team=${team}`);
  },

  async "an administrator signs in, adds a rule, and is named in the audit log"(page) {
    await signIn(page, `${n1}/access?subject=cluster`, "administrator");
    await sees(page, provider.issuer);
    assert.equal(page.url(), `${n1}/access?subject=cluster`);
    await button(page, "Add a rule…").click();
    await submit(page, "Add the rule", {
      Group: "team-web",
      Role: { option: "operator" },
      Scope: "team=web",
      "Most VMs in the scope": "2",
    });
    await sees(row(page, "team-web"), "team=web; at most 2 VMs");
    await link(page.getByRole("table", { name: "Audit log" }), "administrator").click();
    await sees(page, "Audit log of person:administrator");
    await sees(page.getByRole("table", { name: "Audit log" }), "gives the group team-web the role operator");
    await inspect(page);
    await page.getByRole("button", { name: "Account and settings" }).click();
    await sees(dialog(page), /Signed in as administrator, with the role admin. The session ends .*\d\d:\d\d/);
    await closeDialog(page);
  },

  async "a change of the provider keeps its secret and CA, and shows warnings"(page) {
    await button(page, "Change the provider…").click();
    await submit(page, "Test and save", { "Addresses of the panel": [...origins, `https://${SSO_SELF}`].join("\n") });
    await sees(dialog(page), `add them to its client: https://${SSO_SELF}/sign-in`);
    await closeDialog(page);
    await button(page, "Change the provider…").click();
    await submit(page, "Test and save", { "Addresses of the panel": "" });
    await closed(page);
    await allShow(/"urls":\s*\[\].*team-web/s);
  },
};

const memberSteps = {
  async "a team member sees only their VMs, and meets their quota"(page) {
    await signIn(page, `${n2}/vms`, "member");
    await row(page, "web-1").waitFor();
    assert.equal(await page.getByText("db-1").count(), 0);
    const create = async (name) => {
      await visit(page, "/create");
      await field(page, "Name").fill(name);
      await page.getByLabel("Custom").check();
      await field(page, "Memory in GiB").fill("64M");
      await field(page, "Root disk in GiB").fill("16M");
      await button(page, "Create VM").click();
    };
    await create("web-2");
    await page.waitForURL(/\/vms\/web-2/);
    await visit(page, "/vms/web-2/history");
    await sees(page.getByRole("listitem").filter({ hasText: "was created" }), "member");
    await create("web-3");
    await sees(page, "quota for VMs with team=web");
  },

  async "waifuctl logs in at n3, approved in the panel of n2"(page) {
    const refused = await startLogin("member", n3);
    await accountMenu(page, "Approve a login of waifuctl");
    await page.getByLabel("Enter the code").fill(refused.code.toLowerCase());
    await button(page, "Continue").click();
    await button(page, "Refuse").click();
    await assert.rejects(refused.ended, { stderr: /refused in the panel/ });

    const { code, ended } = await startLogin("member", n3);
    await signIn(page, `${n2}/approve?code=${code}`, "member");
    for (const text of [code, /^waifuctl .+/, SSO_SELF, /operator for VMs with team=web.*session ends .*\d\d:\d\d/])
      await sees(page.getByRole("main"), text);
    await inspect(page);
    await button(page, "Approve").click();
    await sees(page, "The login is approved");
    await ended;
    assert.equal((await waifuctl("member", "list --columns name")).stdout, "web-1\nweb-2\n");
    await page.reload();
    await sees(alert(page), "This code is unknown");
    await visit(page, "/vms", "web-1");
  },
};

const laterSteps = {
  async "a stranger is refused with the groups that came"() {
    await signIn(visitor, n1, "stranger");
    await sees(alert(visitor), /stranger has no access: none of their groups has a rule: "sales", .*<img/i);
    await sees(alert(visitor), "Ask an admin");
    assert.equal(visitor.url(), `${n1}/sign-in`);
    await inspect(visitor);
    await signIn(visitor, n1, "cancel");
    await sees(alert(visitor), "access_denied");
  },

  async "a narrowed rule shows in the open session, and keeps its quota"(page) {
    await button(page, "Move the rule for team-web up").click();
    await rules(page).getByRole("rowheader").first().filter({ hasText: "team-web" }).waitFor();
    await button(page, "Change the rule for team-web").click();
    await submit(page, "Save", { Role: { option: "viewer" }, Scope: "team=db" });
    await sees(dialog(page), "3 sessions will get the new rights");
    await submit(page, "Change the rights");
    await sees(row(page, "team-web"), "team=db; at most 2 VMs");
    await sees(member, "You have the role viewer");
    await row(member, "db-1").waitFor();
    assert.equal(await member.getByText("web-1").count(), 0);
  },

  async "unmap ends the open session, and that of waifuctl"() {
    await waifuctl(n1, "cluster sso unmap team-web");
    await button(member, SIGN_IN).waitFor();
    await eventually(() => assert.rejects(waifuctl("member", "list"), { stderr: /token|session/ }));
  },

  async "a sign-in works after the provider has rotated its key"(page) {
    provider.rotateKey();
    await signIn(page, `${n1}/vms`, "administrator");
    await row(page, "db-1").waitFor();
  },

  async "without the provider, a session goes on and a sign-in names the cause"(page) {
    await provider.stop();
    await page.goto(`${n1}/access`);
    await button(page, "Create a token…").click();
    await submit(page, "Create the token", { "What it is for": "deployments" });
    await sees(dialog(page), "Your new token");
    await closeDialog(page);
    await row(page, "deployments (administrator)").waitFor();
    await button(visitor, SIGN_IN).click();
    await sees(alert(visitor), `The provider does not answer at ${provider.issuer}`);
    await provider.start();
  },

  async "at the floating address, sessions and sign-ins outlive its node"(page) {
    await signIn(page, `${floating}/vms`, "administrator");
    await isLive(page);
    const [holder] = (await page.getByText(/^n\d, live/).innerText()).split(",");
    console.log("kill the holder");
    await sees(page, new RegExp(`^(?!${holder})n\\d, live`));
    // The dead node may have been the leader.
    await eventually(() => waifuctl(floating, "cluster sso map staff --role viewer"));
    await visit(page, "/access");
    await row(page, "staff").waitFor();
    await signIn(visitor, `${floating}/vms`, "member");
    await sees(visitor, "You have the role viewer");
  },

  async "deleting a rule and turning it off show what ends and what stays"(page) {
    await button(page, "Delete the rule for staff").click();
    await sees(dialog(page), "1 session will end");
    await submit(page, "Delete the rule");
    await sees(visitor, "With a token");
    await closed(page);
    await button(page, "Turn off…").click();
    await sees(dialog(page), "3 sessions will end");
    await sees(dialog(page), "will be revoked");
    await sees(dialog(page), "deployments (administrator)");
    await submit(page, "Turn it off");
    await sees(page, "With a token");
  },

  async "with a token, the panel sets it up again"(page) {
    await signInWithToken(page, SSO_TOKEN);
    await button(page, "Set up…").click();
    await dialog(page).getByText("More settings").click();
    await submit(page, "Test and save", {
      "Issuer URL": provider.issuer,
      "Client ID": "waifud",
      "Client secret": "wrong",
      "CA of the provider": readFileSync(provider.ca, "utf8"),
    });
    await sees(alert(page), "does not accept the client's id or secret");
    await inspect(page);
    await submit(page, "Test and save", { "Client secret": SECRET });
    await closed(page);
    await signIn(visitor, `${floating}/vms`, "administrator");
    await row(visitor, "db-1").waitFor();
    assert.deepEqual([...member.errors, ...visitor.errors], []);
  },

  async "token revoke --person ends the sessions of a person"() {
    const { stdout } = await waifuctl(floating, "token revoke --person administrator --yes");
    assert.match(stdout, /administrator/);
    assert.doesNotMatch(stdout, /deployments/);
    await button(visitor, SIGN_IN).waitFor();
  },
};

try {
  const administrator = await newPage(browser);
  await runSteps(administrator, setupSteps);
  await runSteps(member, memberSteps);
  await runSteps(administrator, laterSteps);
} finally {
  await browser.close();
  await provider.stop();
  rmSync(directory, { recursive: true });
}
