// @ts-check
// Edits or deletes a key after a confirmation, and only if it has not changed since it was read.

import { ofBase64, ofText, read, shown, toBase64 } from './bytes.js';
import { shownDiff } from './diff.js';
import { element } from './element.js';
import { ask, session } from './member.js';

/** @typedef {{ key: string, value?: string, mod_revision: string, lease?: string }} KeyValue */

/** @param {string} label */
const button = (label, kind = '') => element('button', { type: 'button', class: kind }, label);

/**
 * Opens a dialog. `submit` returns the operation to confirm, or null to stay in the dialog.
 * @param {string} action
 * @param {KeyValue} kv
 * @param {HTMLElement[]} content
 * @param {HTMLButtonElement} confirm
 * @param {() => object | null} submit
 */
function open(action, { key, mod_revision }, content, confirm, submit) {
  const [cancel, error] = [button('Cancel'), element('p', { class: 'refusal', role: 'alert' })];
  const title = element('h2', { id: 'change-title' }, `${action} `, shown(ofBase64(key)));
  const buttons = element('p', { class: 'bar' }, cancel, confirm);
  const dialog = element('dialog', { id: 'change', 'aria-labelledby': 'change-title' }, title, ...content, error, buttons);
  cancel.addEventListener('click', () => dialog.close());
  dialog.addEventListener('close', () => dialog.remove());
  confirm.addEventListener('click', async () => {
    const operation = submit();
    if (!operation) return;
    confirm.disabled = true;
    try {
      const compare = [{ key, target: 'MOD', result: 'EQUAL', mod_revision }];
      const { succeeded } = await ask('console/api/txn', { compare, success: [operation] });
      if (succeeded) dialog.close();
      else error.textContent = `Nothing was written: the key has changed since revision ${mod_revision}. Cancel to see it.`;
    } catch (failure) {
      error.textContent = `The request failed: ${/** @type {Error} */ (failure).message}.`;
    }
    confirm.disabled = false;
    session.dispatchEvent(new Event('keys-changed'));
  });
  document.body.append(dialog);
  dialog.showModal();
}

/** @param {KeyValue} kv */
function edit(kv) {
  const before = ofBase64(kv.value);
  const editor = element('textarea', { rows: '14', spellcheck: 'false', 'aria-label': 'Value' });
  editor.value = read(before).text;
  const [changes, confirm] = [element('div', {}), button('Review', 'first')];
  editor.addEventListener('input', () => {
    changes.replaceChildren();
    confirm.textContent = 'Review';
  });
  open('Edit', kv, [editor, changes], confirm, () => {
    const after = ofText(editor.value);
    if (changes.hasChildNodes()) return { request_put: { key: kv.key, value: toBase64(after), lease: kv.lease } };
    changes.append(shownDiff(before, after));
    confirm.textContent = 'Save';
    return null;
  });
}

/** @param {KeyValue} kv */
function remove(kv) {
  const text = element('p', {}, `This deletes the key if it is still at revision ${kv.mod_revision}.`);
  open('Delete', kv, [text], button('Delete', 'danger'), () => ({ request_delete_range: { key: kv.key } }));
}

/**
 * @param {KeyValue} kv
 * @returns {HTMLElement}
 */
export function editButtons(kv) {
  const [editButton, deleteButton] = [button('Edit'), button('Delete')];
  const { text, isHex } = read(ofBase64(kv.value));
  // A text area would silently turn a carriage return into a line feed.
  if (isHex || text.includes('\r')) {
    editButton.disabled = true;
    editButton.title = 'Only text without carriage returns can be edited here.';
  }
  editButton.addEventListener('click', () => edit(kv));
  deleteButton.addEventListener('click', () => remove(kv));
  return element('p', { class: 'bar actions' }, editButton, deleteButton);
}
