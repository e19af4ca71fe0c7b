// The timeline of a build: a band for each machine, with a row for each step that ran there at the same time.

import { duration, sum } from "./page.js";

/** Sizes in CSS pixels. */
const AXIS_HEIGHT = 20;
const PLOT_HEIGHT = 420;
const ROW_HEIGHT_MAX = 16;
const LABEL_HEIGHT = 12;
const LABELS_WIDTH = 96;
const TICK_DISTANCE = 64;
const DRAG_MIN = 6;

/** The change of the visible range by each key: a factor for its length, and a shift as a share of that. */
const KEYS = new Map([
  ["+", { factor: 0.5, shift: 0 }],
  ["-", { factor: 2, shift: 0 }],
  ["ArrowLeft", { factor: 1, shift: -0.25 }],
  ["ArrowRight", { factor: 1, shift: 0.25 }],
]);

/** A canvas on which the user can point at steps, select one, and zoom. */
export class TimelineView {
  /** @type {Timeline | undefined} */
  #timeline;
  /** @type {number[] | undefined} Zoomed range, in microseconds. */
  #zoom;
  /** @type {number | undefined} Position at which a drag began. */
  #dragged;
  #selected = -1;
  #end = 1;
  #rowHeight = 1;
  /** @type {number[]} Top of each machine's band. */
  #tops = [];
  #canvas;
  #unzoom;

  /**
   * @param {HTMLCanvasElement} canvas
   * @param {HTMLElement} unzoom
   * @param {(step: number, isChosen: boolean) => void} onStep Receives -1 beside all steps.
   */
  constructor(canvas, unzoom, onStep) {
    this.#canvas = canvas;
    this.#unzoom = unzoom;
    unzoom.onclick = () => this.#zoomTo(undefined);
    canvas.onpointerdown = (event) => {
      this.#dragged = event.offsetX;
    };
    canvas.onpointermove = (event) => {
      if (this.#dragged === undefined) onStep(this.#stepAt(event), false);
      else this.#draw([this.#dragged, event.offsetX]);
    };
    canvas.onpointerup = (event) => {
      const range = [this.#dragged ?? event.offsetX, event.offsetX].sort((a, b) => a - b);
      this.#dragged = undefined;
      if (range[1] - range[0] < DRAG_MIN) onStep(this.#stepAt(event), true);
      else this.#zoomTo(range.map((x) => this.#timeAt(x)));
    };
    canvas.onpointerleave = () => {
      if (this.#dragged !== undefined) this.#zoomTo(this.#zoom);
      onStep(-1, false);
    };
    canvas.onkeydown = (event) => this.#onKey(event);
    addEventListener("resize", () => this.#draw());
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", () => this.#draw());
  }

  /**
   * Shows a timeline. A newer one of the same build keeps the zoom.
   * @param {Timeline} timeline
   * @returns {void}
   */
  show(timeline) {
    const isSame = timeline.build.id === this.#timeline?.build.id;
    this.#timeline = timeline;
    this.#end = timeline.steps.reduce((end, it) => Math.max(end, it[1]), 1000 * (timeline.build.end?.elapsed_ms || 1));
    if (!isSame) this.#selected = -1;
    this.#zoomTo(isSame ? this.#zoom : undefined);
  }

  /**
   * Frames a step.
   * @param {number} step
   * @returns {void}
   */
  select(step) {
    this.#selected = step;
    this.#draw();
  }

  /** @param {KeyboardEvent} event */
  #onKey(event) {
    const move = KEYS.get(event.key);
    if (!move || event.ctrlKey || event.metaKey || event.altKey) return;
    event.preventDefault();
    const { from, to } = this.#range();
    const length = (to - from) * move.factor;
    const start = Math.max(0, Math.min((from + to) / 2 + length * (move.shift - 0.5), this.#end - length));
    this.#zoomTo(length < this.#end ? [start, start + length] : undefined);
  }

  /** @param {number[] | undefined} range */
  #zoomTo(range) {
    this.#zoom = range && [range[0], Math.max(range[1], range[0] + 1000)];
    this.#dragged = undefined;
    this.#unzoom.hidden = !range;
    this.#draw();
  }

  /** @returns {{ from: number, to: number, scale: number }} The visible times, and the pixels of a microsecond. */
  #range() {
    const [from, to] = this.#zoom ?? [0, this.#end];
    return { from, to, scale: Math.max(this.#canvas.clientWidth - LABELS_WIDTH, 1) / (to - from) };
  }

  /** @param {number} x */
  #timeAt(x) {
    const { from, scale } = this.#range();
    return from + Math.max(x - LABELS_WIDTH, 0) / scale;
  }

  /** @param {PointerEvent} event */
  #stepAt({ offsetX, offsetY }) {
    const [time, slack] = [this.#timeAt(offsetX), 1 / this.#range().scale];
    const rowHeight = Math.max(this.#rowHeight, 2);
    const isHit = (/** @type {Step} */ [begin, end, machine, row]) => {
      const below = offsetY - this.#tops[machine] - row * this.#rowHeight;
      return below >= 0 && below < rowHeight && begin - slack <= time && time <= end + slack;
    };
    return offsetX < LABELS_WIDTH ? -1 : (this.#timeline?.steps.findIndex(isHit) ?? -1);
  }

  /**
   * Places the bands, and returns the height of the canvas.
   * @param {Timeline["machines"]} machines
   */
  #layOut(machines) {
    const used = machines.filter((it) => it.rows > 0).length;
    const gap = Math.min(6, PLOT_HEIGHT / 4 / used);
    this.#rowHeight = Math.min(ROW_HEIGHT_MAX, (PLOT_HEIGHT - used * gap) / sum(machines, (it) => it.rows));
    let top = AXIS_HEIGHT;
    this.#tops = machines.map(({ rows }) => {
      const own = top;
      if (rows > 0) top += rows * this.#rowHeight + gap;
      return own;
    });
    return Math.ceil(top) + LABEL_HEIGHT / 2;
  }

  /** @param {number[]} [dragged] The ends of a drag. */
  #draw(dragged) {
    const [timeline, canvas] = [this.#timeline, this.#canvas];
    const context = canvas.getContext("2d");
    if (!timeline?.steps.length || !context) return;
    const height = this.#layOut(timeline.machines);
    canvas.style.height = `${height}px`;
    [canvas.width, canvas.height] = [canvas.clientWidth * devicePixelRatio, height * devicePixelRatio];
    context.scale(devicePixelRatio, devicePixelRatio);
    const style = getComputedStyle(canvas);
    /** @type {(name: string) => void} */
    const use = (name) => {
      context.fillStyle = context.strokeStyle = style.getPropertyValue(`--${name}`);
    };
    context.font = `12px ${style.fontFamily}`;
    context.textBaseline = "middle";
    this.#drawAxis(context, use, height);
    this.#drawSteps(context, use, timeline);
    context.clearRect(0, AXIS_HEIGHT - 2, LABELS_WIDTH, height);
    this.#drawNames(context, use, timeline);
    if (dragged) {
      context.globalAlpha = 0.25;
      context.fillRect(dragged[0], 0, dragged[1] - dragged[0], height);
    }
  }

  /**
   * @param {CanvasRenderingContext2D} context
   * @param {(colour: string) => void} use
   * @param {number} height
   */
  #drawAxis(context, use, height) {
    const { from, to, scale } = this.#range();
    const least = TICK_DISTANCE / scale;
    // Beyond a minute, the ticks are round numbers of minutes.
    const unit = least > 6e7 ? 6e7 : 1e6;
    const power = unit * 10 ** Math.floor(Math.log10(least / unit));
    const interval = power * ([1, 2, 5].find((it) => it * power >= least) ?? 10);
    const digits = Math.max(0, -Math.floor(Math.log10(interval / unit)));
    for (let tick = Math.ceil(from / interval); tick * interval <= to; tick++) {
      const x = LABELS_WIDTH + (tick * interval - from) * scale;
      const label = `${((tick * interval) / unit).toFixed(digits)} ${unit === 1e6 ? "s" : "min"}`;
      use("line");
      context.fillRect(x, 4, 1, height);
      use("faint");
      if (x + 4 + context.measureText(label).width < this.#canvas.clientWidth) context.fillText(label, x + 4, 9);
    }
  }

  /**
   * @param {CanvasRenderingContext2D} context
   * @param {(colour: string) => void} use
   * @param {Timeline} timeline
   */
  #drawSteps(context, use, { steps, abandoned, critical }) {
    const { from, to, scale } = this.#range();
    const height = this.#rowHeight > 3 ? this.#rowHeight - 1 : this.#rowHeight;
    /** @type {(step: Step, least: number) => [number, number, number, number]} */
    const box = ([begin, end, machine, row], least) => {
      const [left, width] = [LABELS_WIDTH + (begin - from) * scale, (end - begin) * scale];
      const top = this.#tops[machine] + row * this.#rowHeight;
      return [left, top, Math.max(width > 3 ? width - 1 : width, least), Math.max(height, least)];
    };
    /** @type {[colour: string, steps: Step[], least: number][]} Steps that matter stay visible among thousands. */
    const layers = [
      ["faint", abandoned, 0.5],
      ["mark-0", steps, 0.5],
      ["critical", critical.map((it) => steps[it]), 3],
      ["failed", steps.filter((it) => it[5]), 3],
    ];
    for (const [colour, all, least] of layers) {
      use(colour);
      for (const step of all) if (step[1] >= from && step[0] <= to) context.fillRect(...box(step, least));
    }
    use("text");
    context.lineWidth = 2;
    if (steps[this.#selected]) context.strokeRect(...box(steps[this.#selected], 3));
  }

  /**
   * Writes the names of the machines, as far as there is room between them.
   * @param {CanvasRenderingContext2D} context
   * @param {(colour: string) => void} use
   * @param {Timeline} timeline
   */
  #drawNames(context, use, { machines }) {
    use("faint");
    let last = 0;
    machines.forEach(({ name, rows }, at) => {
      const middle = this.#tops[at] + (rows * this.#rowHeight) / 2;
      if (rows === 0 || middle - last < LABEL_HEIGHT + 1) return;
      const letters = [...name];
      while (context.measureText(letters.join("")).width > LABELS_WIDTH - 8) letters.splice(-2, 2, "…");
      context.fillText(letters.join(""), 0, middle);
      last = middle;
    });
  }
}

/**
 * Returns the run time of a step.
 * @param {Step} step
 * @returns {string}
 */
export function lengthOf([begin, end]) {
  return duration((end - begin) / 1000);
}
