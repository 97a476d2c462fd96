// Adds the readouts of the charts and the filters of the replies. The page is complete without them.
for (const plot of document.querySelectorAll(".plot[data-curves]")) {
  // Each curve is its label, its classes and its points. A point is a position in percent, a step and a value.
  const curves = JSON.parse(plot.dataset.curves);
  const places = [...new Set(curves.flatMap(curve => curve[2].map(point => point[0])))].sort((a, b) => a - b);
  const cursor = plot.appendChild(document.createElement("i"));
  const readout = plot.parentNode.querySelector(".readout");
  const distance = (place, at) => Math.abs(place - at);
  let index = places.length - 1;
  const show = () => {
    const at = places[index];
    cursor.style.left = at + "%";
    cursor.className = "cursor";
    readout.replaceChildren(...curves.map(([label, classes, points]) => {
      const [, step, value] = points.reduce((a, b) => distance(b[0], at) < distance(a[0], at) ? b : a);
      const line = document.createElement("span");
      line.className = classes;
      line.textContent = `${label}, ${step}: ${value}`;
      return line;
    }));
  };
  const follow = event => {
    const box = plot.getBoundingClientRect();
    const at = 100 * (event.clientX - box.left) / box.width;
    index = places.reduce((best, place, i) => distance(place, at) < distance(places[best], at) ? i : best, 0);
    show();
  };
  plot.tabIndex = 0;
  readout.textContent = "Point at the chart, or use the arrow keys, to read its values.";
  plot.addEventListener("pointermove", follow);
  plot.addEventListener("pointerdown", follow);
  plot.addEventListener("focus", show);
  plot.addEventListener("keydown", event => {
    const stride = event.shiftKey ? 10 : 1;
    const move = {ArrowLeft: -stride, ArrowRight: stride, Home: -places.length, End: places.length}[event.key];
    if (move) {
      event.preventDefault();
      index = Math.max(0, Math.min(index + move, places.length - 1));
      show();
    }
  });
}

for (const list of document.querySelectorAll(".rows:has(select)")) {
  const firstRows = 10;
  const rows = [...list.querySelectorAll(".row")];
  const filter = list.querySelector("select");
  const more = list.querySelector("button");
  const show = limit => {
    const matching = rows.filter(row => !filter.value || JSON.parse(row.dataset.kinds).includes(filter.value));
    const shown = new Set(matching.slice(0, limit));
    rows.forEach(row => row.hidden = !shown.has(row));
    list.querySelector("output").textContent = `Showing ${shown.size} of ${filter.selectedOptions[0].dataset.count}.`;
    more.hidden = shown.size === matching.length;
    more.textContent = `Show ${matching.length - shown.size} more`;
  };
  list.querySelector(".filter").hidden = false;
  filter.addEventListener("change", () => show(firstRows));
  more.addEventListener("click", () => show(Infinity));
  addEventListener("beforeprint", () => show(Infinity));
  show(firstRows);
}
