// Signing in with a one-time link (/sign-in#SECRET) or a token.
import Alpine from "@alpinejs/csp";
import { problemOf } from "../api/client.js";
import { pageAfterSignIn } from "../logic/addresses.js";
import { go, route } from "../store/route.js";
import { signIn } from "../store/session.js";
import { store } from "../store/store.js";
import { view } from "../ui/view.js";
import html from "./sign-in.html";

export default view(html, (life) => {
  const form = Alpine.reactive({ token: "", isBusy: false, problem: /** @type {Problem | undefined} */ (undefined) });
  const proceed = () => go(pageAfterSignIn(route.query.next), { replace: true });

  /** @param {string} token */
  async function submit(token) {
    Object.assign(form, { isBusy: true, problem: undefined });
    try {
      await signIn(token.trim());
      proceed();
    } catch (error) {
      form.problem = problemOf(error);
    }
    form.isBusy = false;
  }

  function useLink() {
    // The skip link of the shell is no secret.
    const secret = location.hash === "#main" ? "" : location.hash.slice(1);
    history.replaceState(null, "", route.page);
    if (secret) submit(secret);
    else if (store.session) proceed();
  }

  addEventListener("hashchange", useLink, { signal: life.signal });
  useLink();
  return { form, route, submit };
});
