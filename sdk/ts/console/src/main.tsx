import "./base.css";
import { render } from "preact";
import { App } from "./app.js";
import { takeToken } from "./route.js";
import { resume } from "./session.js";
import { resumeSSO } from "./sso.js";

if (!resumeSSO()) {
  void resume(takeToken());
}
addEventListener("hashchange", () => {
  const token = takeToken(); // following a link in an open console does not reload the page
  if (token !== undefined) {
    void resume(token);
  }
});
render(<App />, document.body);
