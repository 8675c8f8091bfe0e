// Highlights a candidate's line while the pointer is on its name in the legend.
for (const figure of document.querySelectorAll("figure")) {
  const lines = figure.querySelectorAll(".series");
  figure.querySelectorAll(".legend li").forEach((item, at) => {
    const dim = (on) => lines.forEach((line, other) => line.classList.toggle("dim", on && other !== at));
    item.addEventListener("pointerenter", () => dim(true));
    item.addEventListener("pointerleave", () => dim(false));
  });
}
