// Shows a table as cards if it does not fit, so that no column or button is out of view.

const PHONE_MAX = 640;
let width = window.innerWidth;

/** A table stays stacked until the window changes, so that a refresh does not move the page. */
function stack() {
  const tables = [...document.querySelectorAll(".wide:not(.stacked)")];
  for (const table of tables.filter((one) => width <= PHONE_MAX || one.scrollWidth > one.clientWidth)) table.classList.add("stacked");
}

new MutationObserver(stack).observe(document.body, { childList: true, subtree: true });
window.addEventListener("resize", () => {
  if (width === window.innerWidth) return;
  width = window.innerWidth;
  for (const table of document.querySelectorAll(".stacked")) table.classList.remove("stacked");
  stack();
});
