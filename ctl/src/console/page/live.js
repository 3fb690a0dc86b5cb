// Keeps the console's page current, and says so when it cannot. The server draws everything.

const POLL_MS = 250;
const REQUEST_TIMEOUT_MS = 5000;
const COPIED_MS = 1500;
const GONE = "The console does not answer. Check that redoubtctl console still runs. A restarted one has a new address.";
const LATE = "No new survey has arrived in time. The page goes on asking.";
const REPLACED = "The console was restarted. Open the new address that it has printed.";

/** The number of the survey that is shown, as the server has named it. */
let survey = "";
/** The time until which that survey counts as current. The wall clock is used, since it goes on during sleep. */
let currentUntil = Date.now() + REQUEST_TIMEOUT_MS;
/** The reason why the last request failed; empty if it did not. */
let failure = "";
let title = document.title;

/**
 * An element that every page has.
 * @param {string} id
 * @param {Document} page
 * @returns {HTMLElement}
 */
function part(id, page = document) {
  const element = page.getElementById(id);
  if (!element) throw new Error(`The page lacks #${id}.`);
  return element;
}

/**
 * Makes `shown` equal to `fresh`. Elements that stay keep their focus and selection, and stay unfolded.
 * @param {ChildNode} shown
 * @param {ChildNode} fresh
 */
function update(shown, fresh) {
  if (shown.isEqualNode(fresh)) return;
  const areElements = shown instanceof Element && fresh instanceof Element;
  if (!areElements || shown.tagName !== fresh.tagName || shown.id !== fresh.id) {
    shown.replaceWith(fresh);
    return;
  }
  for (const name of shown.getAttributeNames()) {
    const isReaders = ["open", "data-copied", "data-lit"].includes(name);
    if (!isReaders && !fresh.hasAttribute(name)) shown.removeAttribute(name);
  }
  for (const { name, value } of fresh.attributes) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
  const after = [...fresh.childNodes];
  after.forEach((child, at) => {
    const present = shown.childNodes[at];
    // A new element goes in before one that only moves down, so that what is unfolded stays with its event.
    const moves = present instanceof Element && present.id && after.slice(at + 1).some((it) => it instanceof Element && it.id === present.id);
    if (present && !moves) update(present, child);
    else shown.insertBefore(child, present ?? null);
  });
  [...shown.childNodes].slice(after.length).forEach((child) => child.remove());
}

/**
 * Fetches the latest survey's page, unless that is the one shown.
 * @returns {Promise<string>} The reason for a failure, or nothing.
 */
async function refresh() {
  const askedAt = Date.now();
  const signal = AbortSignal.timeout(REQUEST_TIMEOUT_MS);
  const response = await fetch(location.href, { headers: { "redoubt-survey": survey }, signal });
  if (!response.ok) return response.status === 403 ? REPLACED : GONE;
  if (response.status === 200) {
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    for (const id of ["top", "main"]) update(part(id), part(id, page));
    title = page.title;
  }
  survey = response.headers.get("redoubt-survey") ?? "";
  currentUntil = askedAt + Number(response.headers.get("redoubt-current-for-ms"));
  return "";
}

/** Shows whether the page is current, in the page and in its tab. */
function showAge() {
  const why = failure || (Date.now() >= currentUntil ? LATE : "");
  document.body.className = why ? "stale" : "live";
  document.title = why ? "Out of date · Redoubt" : title;
  part("lost").hidden = !why;
  if (part("why").textContent !== why) part("why").textContent = why;
}

/** Refreshes the page for as long as it is open. */
async function poll() {
  failure = await refresh().catch(() => GONE);
  showAge();
  setTimeout(poll, POLL_MS);
}

/**
 * Copies the command beside a button. If the browser forbids that, the command is selected instead.
 * @param {Event} event
 */
async function copy({ target }) {
  if (!(target instanceof Element) || !target.matches(".copy") || !target.previousSibling) return;
  const command = target.previousSibling;
  try {
    await navigator.clipboard.writeText(command.textContent ?? "");
    target.toggleAttribute("data-copied", true);
    setTimeout(() => target.removeAttribute("data-copied"), COPIED_MS);
  } catch {
    getSelection()?.selectAllChildren(command);
  }
}

/**
 * Marks all nodes and slots of the shard that has the pointer or the focus.
 * @param {Event} event
 */
function lightShard({ target }) {
  const shard = target instanceof Element && target.closest("[data-shard]")?.getAttribute("data-shard");
  for (const one of document.querySelectorAll("[data-shard]")) {
    one.toggleAttribute("data-lit", one.getAttribute("data-shard") === shard);
  }
}

document.addEventListener("click", copy);
document.addEventListener("pointerover", lightShard);
document.addEventListener("focusin", lightShard);
document.addEventListener("visibilitychange", showAge);
setInterval(showAge, POLL_MS);
poll();
