// Draws each `.chart` from its table, so picture, figures and links cannot differ. Without this script the table stays.
// Pointing, tapping or an arrow key chooses a time; the legend then has its figures as links, large enough for a thumb.
"use strict";

{
  const HEIGHT_PX = 190, NEAR_PX = 14;
  const DASHES = [[], [7, 4], [2, 3], [10, 3, 2, 3], [4, 7]];
  const COUNTS = [0, 1, 2, 3, 4, 5, 6, 7].flatMap((power) => [1, 2, 5].map((step) => step * 10 ** power));
  const SECONDS = [1, 2, 5, 10, 20, 60, 120, 300, 600, 1200, 3600, 7200, 21600, 43200, ...COUNTS.map((days) => days * 86400)];
  const UNITS = [[86400, "day"], [3600, "hour"], [60, "minute"], [1, "second"]];
  const root = document.documentElement;

  function ticks(values, step, seconds) {
    const [size, unit] = seconds ? UNITS.find(([size]) => step >= size) ?? UNITS.at(-1) : [1];
    const format = new Intl.NumberFormat(root.lang, unit ? { style: "unit", unit } : {});
    return values.map((value) => format.format(value / size));
  }

  function draw(chart) {
    const box = chart.querySelector(".plot"), rows = [...chart.querySelectorAll("tbody tr")];
    const legendItems = [...chart.querySelectorAll(".legend li")], seconds = "seconds" in chart.dataset;
    const cell = (at, line) => rows[at].cells[line + 1];
    const values = legendItems.map((_, line) => rows.map((_, at) => JSON.parse(cell(at, line).dataset.value)));
    const targets = legendItems.map((key) => Number(key.dataset.target ?? 0));
    const colour = (line) => getComputedStyle(legendItems[line].querySelector("svg")).color;
    const axisColour = () => getComputedStyle(box).color, font = `12px ${getComputedStyle(box).fontFamily}`;
    let chosen = Math.max(0, rows.findLastIndex((row) => row.querySelector("a")));

    function drawMarkers(plot) {
      const { ctx, bbox } = plot, ratio = uPlot.pxRatio, size = ratio * Math.min(1, 0.4 + box.clientWidth / rows.length / 50);
      ctx.save();
      legendItems.forEach((key, line) => {
        const shape = new Path2D(key.querySelector(".shape").getAttribute("d"));
        ctx.resetTransform();
        ctx.fillStyle = colour(line);
        if (targets[line]) ctx.fillRect(bbox.left, plot.valToPos(targets[line], "y", true), bbox.width, ratio);
        values[line].forEach((value, at) => {
          if (!cell(at, line).querySelector("a")) return;
          ctx.setTransform(size, 0, 0, size, plot.valToPos(at, "x", true), plot.valToPos(value, "y", true));
          ctx.fill(shape);
        });
      });
      ctx.restore();
    }

    const axis = { stroke: axisColour, font, ticks: { show: false } };
    const plot = new uPlot({
      width: box.clientWidth, height: HEIGHT_PX, padding: [10, 14, 0, 0], legend: { show: false }, cursor: { show: false },
      scales: {
        x: { time: false, range: [-0.5, rows.length - 0.5] },
        y: { range: (_, low, high) => [0, Math.max(1, high, ...targets) * 1.08] },
      },
      axes: [
        { ...axis, size: 30, gap: 9, space: 58, incrs: [1, 2, 3, 4, 7, 14, 28], grid: { show: false }, values: (_, all) => all.map((at) => rows[at]?.dataset.tick) },
        { ...axis, size: 58, incrs: seconds ? SECONDS : COUNTS, grid: { stroke: () => getComputedStyle(box).borderTopColor, width: 1 }, values: (_, all, i, space, step) => ticks(all, step, seconds) },
      ],
      series: [{}, ...legendItems.map((_, line) => ({ stroke: () => colour(line), width: 1.75, dash: DASHES[line].map((px) => px * uPlot.pxRatio), points: { show: false } }))],
      hooks: { draw: [drawMarkers] },
    }, [rows.map((_, at) => at), ...values], box);
    legendItems.forEach((key, line) => key.querySelector("path").setAttribute("stroke-dasharray", DASHES[line].join(" ") || "none"));

    function choose(at) {
      chosen = Math.min(rows.length - 1, Math.max(0, at));
      const time = rows[chosen].cells[0].textContent;
      chart.querySelector(".chosen").textContent = time;
      legendItems.forEach((key, line) => {
        const from = cell(chosen, line), link = from.querySelector("a"), to = key.querySelector("a");
        key.querySelector("b").textContent = from.textContent;
        if (link) to.href = link.href; else to.removeAttribute("href");
      });
      box.setAttribute("aria-valuenow", chosen);
      box.setAttribute("aria-valuetext", [time, ...legendItems.map((key) => key.textContent.trim())].join("; "));
      box.style.setProperty("--chosen", chosen);
    }

    // Chooses the time under the pointer, and returns the link of the point there, if there is one.
    function point(event) {
      const { left, top } = plot.over.getBoundingClientRect();
      choose(Math.round(plot.posToVal(event.clientX - left, "x")));
      const distances = legendItems.map((_, line) => cell(chosen, line).querySelector("a") ? Math.abs(plot.valToPos(values[line][chosen], "y") + top - event.clientY) : Infinity);
      const least = Math.min(...distances), link = least <= NEAR_PX ? legendItems[distances.indexOf(least)].querySelector("a") : null;
      box.classList.toggle("near", link !== null);
      return link;
    }

    box.addEventListener("pointermove", point);
    box.addEventListener("pointerup", (event) => {
      const link = point(event);
      if (event.pointerType === "mouse" && event.button === 0) link?.click();
    });
    box.addEventListener("keydown", (event) => {
      const step = { ArrowLeft: -1, ArrowDown: -1, ArrowRight: 1, ArrowUp: 1, Home: -Infinity, End: Infinity }[event.key];
      if (!step || event.altKey || event.metaKey || event.ctrlKey) return;
      event.preventDefault();
      choose(chosen + step);
    });
    box.style.setProperty("--times", rows.length);
    choose(chosen);
    new ResizeObserver(() => box.clientWidth && plot.setSize({ width: box.clientWidth, height: HEIGHT_PX })).observe(box);
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => plot.redraw());
    new MutationObserver(() => plot.redraw()).observe(root, { attributeFilter: ["data-theme"] });
  }

  document.querySelectorAll(".chart").forEach(draw);
}
