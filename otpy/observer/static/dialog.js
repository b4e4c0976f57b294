// The dialog that asks before an action, and shows its result.

import { h, update } from "./dom.js";
import { isCurrent } from "./live.js";

const dialog = document.querySelector("dialog");
let asked = null; // the present question, so that the late result of an earlier one is not shown

export const button = (text, onclick, attributes = {}) => h("button", { type: "button", class: "act", onclick, ...attributes }, text);
// A button that acts on what the page shows.
export const actionButton = (text, onclick, attributes = {}) => button(text, onclick, { ...attributes, disabled: !isCurrent() || attributes.disabled });
export const closeDialog = () => dialog.close();

// Ask a question. After `yes`, show the text that `act` resolves to, or close if there is none.
export function confirm({ question, warning, consequence, yes, act }) {
  const mine = asked = {};
  // The buttons keep their places, so that a second click on `yes` hits nothing.
  const show = (result) => update(dialog, [
    h("h2", {}, question), warning && h("p", { class: "note warn" }, warning), h("p", {}, consequence),
    h("p", { class: "acts" }, button(yes, once(begin), { class: "act sure", disabled: result != null }), button(result == null ? "Cancel" : "Close", once(closeDialog), { class: "act leave" })),
    h("p", { role: "status", tabindex: -1 }, result),
  ]);
  const begin = async () => {
    show("Working… This goes on if you close the dialog.");
    dialog.querySelector("[role=status]").focus();
    const result = await act();
    if (asked !== mine) return;
    if (result == null) closeDialog();
    else show(result);
  };
  show(null);
  dialog.showModal();
  dialog.querySelector(".leave").focus();
}

// Ignore the second half of a double click, which was aimed at the button that opened the dialog.
const once = (handle) => (event) => { if (event.detail < 2) handle(); };
