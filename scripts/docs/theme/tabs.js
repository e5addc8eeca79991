// Shows the reader's language in all tabs, also on the next page.
const labels = [...document.querySelectorAll(".tabbed-labels label")];

function show(language) {
  for (const { control, textContent } of labels) {
    if (textContent === language) {
      control.checked = true;
      control.dispatchEvent(new Event("change")); // lets the theme move its underline
    }
  }
}

for (const label of labels) {
  label.control.addEventListener("change", (event) => {
    if (!event.isTrusted) return;
    const top = label.getBoundingClientRect().top;
    show(label.textContent);
    window.scrollBy(0, label.getBoundingClientRect().top - top); // the tabs above have changed their height
    localStorage.setItem("writ.language", label.textContent);
  });
}
window.addEventListener("DOMContentLoaded", () => show(localStorage.getItem("writ.language")));
