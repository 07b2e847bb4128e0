// Adds search, relative times and live updates. The pages are complete without this script.
"use strict";

const MAX_ROWS = 25;
const OUTDATED_SECONDS = 15 * 60;
const MAX_POLL_SECONDS = 10;
const COPY_SECONDS = 15;
const interval = Number(document.documentElement.dataset.interval);
const expanded = new Set();
const relative = new Intl.RelativeTimeFormat("en");
const all = (selector, within = document) => [...within.querySelectorAll(selector)];
const ageOf = (time) => Date.now() / 1000 - time.dataset.unix;
let selectedAt = 0;

function showAges() {
  for (const time of all("time")) {
    const age = ageOf(time);
    const [size, unit] = [[86400, "day"], [3600, "hour"], [60, "minute"]].find(([s]) => Math.abs(age) >= s) ?? [];
    time.textContent = unit ? relative.format(-Math.trunc(age / size), unit) : "just now";
  }
  const isRecent = ageOf(document.querySelector("#updated time")) < OUTDATED_SECONDS + interval;
  document.getElementById("outdated")?.toggleAttribute("hidden", isRecent);
}

function filterRows(list) {
  const words = (list.querySelector("input")?.value ?? "").toLowerCase().split(/\s+/);
  const limit = expanded.has(list.id) ? Infinity : MAX_ROWS;
  let matches = 0;
  for (const row of all("tbody tr", list)) {
    const text = `${row.dataset.name ?? ""} ${row.textContent}`.toLowerCase();
    row.hidden = !words.every((word) => text.includes(word)) || ++matches > limit;
  }
  list.querySelector(".empty").hidden = matches > 0;
  Object.assign(list.querySelector("button"), { hidden: matches <= limit, textContent: `Show all ${matches}` });
}

function enhance() {
  showAges();
  for (const list of all(".list")) {
    list.querySelector("input")?.removeAttribute("hidden");
    list.oninput = () => filterRows(list);
    list.querySelector("button").onclick = () => {
      expanded.add(list.id);
      filterRows(list);
    };
    filterRows(list);
  }
  for (const group of all("a[data-search]")) {
    group.onclick = () => {
      for (const input of all(`${group.hash} input`)) {
        input.value = group.dataset.search;
        filterRows(input.closest(".list"));
      }
    };
  }
}

// Replaces the page, but keeps searches, open sections, the focus and the scroll position.
function replacePage(html) {
  const page = new DOMParser().parseFromString(html, "text/html");
  for (const old of all("details")) page.getElementById(old.id)?.toggleAttribute("open", old.open);
  const focusable = "a, button, input, summary";
  const [focused, top] = [document.activeElement, scrollY];
  const position = all(focusable).indexOf(focused);
  for (const old of all("input")) page.getElementById(old.id)?.replaceWith(old);
  document.body.replaceWith(page.body);
  enhance();
  (focused.isConnected ? focused : all(focusable)[position])?.focus({ preventScroll: true });
  scrollTo(scrollX, top);
}

async function poll(shown) {
  const html = await fetch(location.pathname, { signal: AbortSignal.timeout(30_000) })
    .then((response) => (response.ok ? response.text() : null))
    .catch(() => null);
  const isCopying = !getSelection().isCollapsed && Date.now() - selectedAt < COPY_SECONDS * 1000;
  if (html && html !== shown && !isCopying) replacePage((shown = html));
  document.getElementById("disconnected").hidden = Boolean(html);
  schedulePoll(shown);
}

function schedulePoll(shown) {
  setTimeout(poll, Math.min(interval, MAX_POLL_SECONDS) * 1000, shown);
}

document.onselectionchange = () => (selectedAt = Date.now());
enhance();
setInterval(showAges, 20_000);
if (interval) schedulePoll();
