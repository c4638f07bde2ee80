// A line over the last minutes, with its newest value in words.

import { element } from './element.js';

const SVG = 'http://www.w3.org/2000/svg';
const [WIDTH, HEIGHT] = [300, 70];
/** How far back a chart reaches, and the least that its width stands for. */
export const WINDOW_MS = 5 * 60_000;
const WINDOW_MS_MIN = 20_000;

function svg(name, attributes) {
  const made = document.createElementNS(SVG, name);
  for (const [attribute, value] of Object.entries(attributes)) made.setAttribute(attribute, value);
  return made;
}

/** The next of 1, 2, 5, 10, 20 … that is not less: a scale that does not change with every value. */
function decimal(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((step) => step * power).find((step) => step >= value * 0.999);
}

/** The same for bytes: the next power of two. */
export const binary = (value) => 2 ** Math.ceil(Math.log2(value));

export class Chart {
  /** `say` has a value as text; `least` is the least that the height stands for, which `roundUp` makes a round number. */
  constructor(title, say, least, roundUp = decimal) {
    Object.assign(this, { title, say, least, roundUp });
    this.value = element('strong');
    this.top = element('p', { class: 'top' });
    this.from = element('span');
    this.area = svg('path', { class: 'area' });
    this.line = svg('path', { class: 'line' });
    this.picture = svg('svg', { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', role: 'img' });
    this.picture.append(this.area, this.line);
    const times = element('p', { class: 'times' }, this.from, 'now');
    this.figure = element('figure', {}, element('figcaption', {}, title, this.value), this.top, this.picture, times);
  }

  /** Draws values with their times, oldest first. Where one is null, nothing was measured, and the line has a gap. */
  draw(points) {
    const known = points.filter(({ value }) => value !== null);
    const newest = points.at(-1);
    const most = Math.max(0, ...known.map(({ value }) => value));
    const top = this.roundUp(Math.max(most, this.least));
    const width_ms = Math.max(newest.at - points[0].at, WINDOW_MS_MIN);
    const x = ({ at }) => (WIDTH * (1 - (newest.at - at) / width_ms)).toFixed(1);
    const y = ({ value }) => (HEIGHT - 1 - (HEIGHT - 3) * (value / top)).toFixed(1);
    let [line, area, begun] = ['', '', null];
    points.forEach((point, at) => {
      if (point.value === null) return;
      begun ??= point;
      line += `${begun === point ? 'M' : 'L'}${x(point)} ${y(point)}`;
      area += `${begun === point ? `M${x(point)} ${HEIGHT}L` : 'L'}${x(point)} ${y(point)}`;
      if (points[at + 1]?.value == null) {
        area += `L${x(point)} ${HEIGHT}Z`;
        begun = null;
      }
    });
    this.line.setAttribute('d', line);
    this.area.setAttribute('d', area);
    this.value.textContent = newest.value === null ? '–' : this.say(newest.value);
    this.top.textContent = this.say(top);
    const seconds = Math.round(width_ms / 1000);
    this.from.textContent = seconds < 120 ? `${seconds} s ago` : `${Math.round(seconds / 60)} min ago`;
    this.picture.setAttribute('aria-label', `${this.title}: now ${this.value.textContent}, maximum ${this.say(most)}`);
  }
}
