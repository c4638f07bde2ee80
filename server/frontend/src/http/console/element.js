// Parts of the page. What a member holds is put in as text and never read as HTML: a value may say anything.

const DIRECTION_CONTROL = /(\p{Bidi_Control})/u;

/**
 * Spells out the invisible characters that reorder text, with which one key could pass for another.
 * @param {unknown} child
 */
function escaped(child) {
  if (typeof child !== 'string' || !DIRECTION_CONTROL.test(child)) return child;
  const parts = document.createDocumentFragment();
  child.split(DIRECTION_CONTROL).forEach((part, at) => {
    parts.append(at % 2 === 0 ? part : element('span', { class: 'escape' }, `\\u${part.charCodeAt(0).toString(16).padStart(4, '0')}`));
  });
  return parts;
}

/** An element with these attributes (those that are null are left out) and children: elements, or texts. */
export function element(name, attributes = {}, ...children) {
  const made = document.createElement(name);
  for (const [attribute, value] of Object.entries(attributes)) {
    if (value !== null) made.setAttribute(attribute, value);
  }
  made.append(...children.map(escaped));
  return made;
}

/** A row of a table: a cell for each child, which is right-aligned if it is a number. Those are as commands take them. */
export function row(...cells) {
  const cell = (child) => element('td', { class: typeof child === 'number' ? 'number' : null }, child);
  return element('tr', {}, ...cells.map(cell));
}

/** Makes a table have these rows. Cells that say the same stay, and with them the focus and what is selected. */
export function showRows(body, rows) {
  rows.forEach((row, at) => {
    const old = body.rows[at];
    if (!old) return body.append(row);
    Array.from(row.cells).forEach((cell, column) => {
      if (!cell.isEqualNode(old.cells[column])) old.cells[column].replaceWith(cell);
    });
  });
  while (body.rows.length > rows.length) body.rows[rows.length].remove();
}

/** How many there are, as people write it. */
export const count = (number) => Number(number).toLocaleString('en', { maximumFractionDigits: 0 });

/** An id as the command line prints it. The gateway has it in decimal, and leases' as signed. */
export const hexId = (id) => BigInt.asUintN(64, BigInt(id)).toString(16);

export const find = (selector) => document.querySelector(selector);
