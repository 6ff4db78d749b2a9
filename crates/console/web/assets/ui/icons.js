// Line icons on a grid of 24 by 24.

const RING = "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0";
const PATHS = {
  overview: "M3 12h4l3-8 4 16 3-8h4",
  broker: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  topic: "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 17l9 5 9-5",
  group: "M3 12h18M8 12V5h13M8 12v7h13M19 3l2 2-2 2M19 10l2 2-2 2M19 17l2 2-2 2",
  transaction: "M8 4H4v16h4M16 4h4v16h-4M8.5 12l2.5 3 4.5-6",
  schema: "M5 3h10l4 4v14H5zM9 9h3M9 13h6M9 17h6",
  move: "M4 8h16M16 4l4 4-4 4M20 16H4M8 12l-4 4 4 4",
  mirror: "M12 3v18M8 7l-5 10h5zM16 7l5 10h-5z",
  bars: "M6 20v-7M12 20V4M18 20V9",
  gauge: "M5 19a9 9 0 1 1 14 0zM12 14l4-5",
  user: "M8 8a4 4 0 1 0 8 0a4 4 0 1 0-8 0M4 21c1-8 15-8 16 0",
  shield: "M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6z",
  quorum: "M9 3h6v6H9zM2 15h6v6H2zM16 15h6v6h-6zM10 9l-4 6M14 9l4 6M8 18h8",
  settings: "M4 6h16M4 12h16M4 18h16M9 4v4M16 10v4M8 16v4",
  search: "M4 11a7 7 0 1 0 14 0a7 7 0 1 0-14 0M16 16l5 5",
  theme: "M20 14A8.5 8.5 0 1 1 10 4a7 7 0 0 0 10 10z",
  keyboard: "M2 6h20v13H2zM8 15h8M6 10h.01M10 10h.01M14 10h.01M18 10h.01",
  refresh: "M20 9a8.5 8.5 0 1 0 0 6M21 4v5h-5",
  leave: "M10 4H4v16h6M10 12h11M17 8l4 4-4 4",
  link: "M10 7H7a5 5 0 0 0 0 10h3M14 7h3a5 5 0 0 1 0 10h-3M8 12h8",
  copy: "M9 9h11v11H9zM5 15H4V4h11v1",
  download: "M12 4v11M7 10l5 5 5-5M4 20h16",
  edit: "M4 20l1-5L16 4l4 4L9 19z",
  undo: "M8 4L4 8l4 4M4 8h10a6 6 0 0 1 0 12H8",
  trash: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
  close: "M6 6l12 12M18 6L6 18",
  first: "M17 6l-6 6 6 6M7 6v12",
  previous: "M15 6l-6 6 6 6",
  next: "M9 6l6 6-6 6",
  last: "M7 6l6 6-6 6M17 6v12",
  lock: "M5 11h14v10H5zM8 11V7a4 4 0 0 1 8 0v4",
  empty: "M3 13l3-8h12l3 8v6H3zM3 13h5l2 3h4l2-3h5",
  good: `${RING}M8 12l3 3 5-6`,
  info: `${RING}M12 11v5M12 8h.01`,
  warn: "M12 3l10 17H2zM12 10v4M12 17h.01",
  bad: `${RING}M12 7v6M12 16h.01`,
};
const SVG = "http://www.w3.org/2000/svg";

/** @typedef {keyof typeof PATHS} Icon */

/** @param {Icon} name */
export function icon(name) {
  const svg = document.createElementNS(SVG, "svg");
  svg.setAttribute("class", "icon");
  svg.setAttribute("viewBox", "0 0 24 24");
  svg.setAttribute("aria-hidden", "true");
  svg.appendChild(document.createElementNS(SVG, "path")).setAttribute("d", PATHS[name]);
  return svg;
}
