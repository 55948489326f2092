// Signing in with the provider, a one-time link (/sign-in#SECRET) or a token.
import Alpine from "@alpinejs/csp";
import { problemOf, send } from "../api/client.js";
import { pageAfterSignIn, query } from "../logic/addresses.js";
import { resource } from "../store/resource.js";
import { go, route } from "../store/route.js";
import { finishSignIn, signIn } from "../store/session.js";
import { store } from "../store/store.js";
import { view } from "../ui/view.js";
import html from "./sign-in.html";

/** The tab keeps the wanted page under this name while it is at the provider, whose redirect URI is fixed. */
const NEXT = "next";

/** The server's words for an unknown token are for programs. @param {unknown} error */
function explain(error) {
  if (problemOf(error).code !== "unauthenticated") throw error;
  throw new Error("this token or link is unknown, expired or revoked; a link works only once");
}

export default view(html, (life) => {
  const form = Alpine.reactive({ token: "", isBusy: false, problem: /** @type {Problem | undefined} */ (undefined) });
  /** @type {import("../store/resource.js").Resource<Api.SignInWays>} */
  const ways = resource(life, () => "/sign-in", { seconds: 5 });
  const proceed = () => go(pageAfterSignIn(route.query.next), { replace: true });

  /** @param {() => Promise<void>} step */
  async function attempt(step) {
    Object.assign(form, { isBusy: true, problem: undefined });
    try {
      await step();
    } catch (error) {
      form.problem = problemOf(error);
    }
    form.isBusy = false;
  }

  /** @param {string} token */
  const submit = (token) => attempt(() => signIn(token.trim()).then(proceed, explain));

  async function leaveForProvider() {
    /** @type {Api.SignInBegun} */
    const { url } = await send("POST", "/sign-in/begin");
    sessionStorage.setItem(NEXT, route.query.next ?? "");
    location.assign(url);
  }

  async function returnFromProvider() {
    const answer = location.search.slice(1);
    go(`/sign-in${query({ next: sessionStorage.getItem(NEXT) ?? "" })}`, { replace: true });
    sessionStorage.removeItem(NEXT);
    await finishSignIn(answer);
    proceed();
  }

  function useLink() {
    // The skip link of the shell is no secret.
    const secret = location.hash === "#main" ? "" : location.hash.slice(1);
    history.replaceState(null, "", route.page);
    if (secret) submit(secret);
    else if (store.session) proceed();
  }

  addEventListener("hashchange", useLink, { signal: life.signal });
  if (route.query.code || route.query.error) attempt(returnFromProvider);
  else useLink();
  return { form, route, store, submit, provider: () => ways.value?.provider, begin: () => attempt(leaveForProvider) };
});
