// @ts-check
// Creates, edits, restores or deletes a key after a confirmation, and only if it has not changed since it was read.

import { ofBase64, ofText, read, shown, toBase64 } from './bytes.js';
import { shownDiff } from './diff.js';
import { element } from './element.js';
import { ask, session } from './member.js';

/** @typedef {{ key: string, value?: string, mod_revision: string, lease?: string }} KeyValue */

const JSON_START = /^\s*[{[]/;

/** @param {string} label */
const button = (label, kind = '') => element('button', { type: 'button', class: kind }, label);

/**
 * Opens a dialog. `submit` returns the operation to confirm, or null to stay in the dialog.
 * @param {string} action
 * @param {KeyValue} kv
 * @param {HTMLElement[]} content
 * @param {HTMLButtonElement} confirm
 * @param {() => Record<string, { key: string }> | null} submit
 */
function open(action, { key, mod_revision }, content, confirm, submit) {
  const [cancel, error] = [button('Cancel'), element('p', { class: 'refusal', role: 'alert' })];
  const title = element('h2', { id: 'change-title' }, `${action} `, key && shown(ofBase64(key)));
  const buttons = element('p', { class: 'bar' }, cancel, confirm);
  const dialog = element('dialog', { id: 'change', 'aria-labelledby': 'change-title' }, title, ...content, error, buttons);
  cancel.addEventListener('click', () => dialog.close());
  dialog.addEventListener('close', () => dialog.remove());
  confirm.addEventListener('click', async () => {
    const operation = submit();
    if (!operation) return;
    confirm.disabled = true;
    try {
      const compare = [{ key: Object.values(operation)[0].key, target: 'MOD', result: 'EQUAL', mod_revision }];
      const { succeeded } = await ask('console/api/txn', { compare, success: [operation] });
      if (succeeded) dialog.close();
      else if (mod_revision === '0') error.textContent = 'Nothing was written: the key already exists.';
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

/** @param {string} text */
function jsonError(text) {
  try {
    JSON.parse(text);
    return null;
  } catch (error) {
    return /** @type {Error} */ (error).message;
  }
}

/**
 * A value should be JSON if it was, or if it is new and starts like JSON.
 * @param {string} before
 * @param {string} after
 */
function jsonWarning(before, after) {
  const isExpected = JSON_START.test(before) ? !jsonError(before) : JSON_START.test(after);
  const error = isExpected && jsonError(after);
  return error ? element('p', { class: 'unwell', role: 'alert' }, `This is not valid JSON: ${error}.`) : null;
}

/**
 * The first click on `confirm` shows the changes, and the second saves them.
 * @param {Uint8Array} before
 */
function valueEditor(before) {
  const editor = element('textarea', { rows: '14', spellcheck: 'false', 'aria-label': 'Value' });
  editor.value = read(before).text;
  const [changes, confirm] = [element('div', {}), button('Review', 'first')];
  editor.addEventListener('input', () => {
    changes.replaceChildren();
    [confirm.textContent, confirm.className] = ['Review', 'first'];
  });
  const reviewedValue = () => {
    const after = ofText(editor.value);
    if (changes.hasChildNodes()) return toBase64(after);
    const warning = jsonWarning(read(before).text, editor.value);
    changes.append(before.length === 0 ? '' : shownDiff(before, after), warning ?? '');
    [confirm.textContent, confirm.className] = warning ? ['Save anyway', 'danger'] : ['Save', 'first'];
    return null;
  };
  return { content: [editor, changes], confirm, reviewedValue };
}

/** @param {KeyValue} kv */
function edit(kv) {
  const { content, confirm, reviewedValue } = valueEditor(ofBase64(kv.value));
  open('Edit', kv, content, confirm, () => {
    const value = reviewedValue();
    return value === null ? null : { request_put: { key: kv.key, value, lease: kv.lease } };
  });
}

/** @param {string} prefix */
export function create(prefix) {
  const name = element('input', { required: '', autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', value: prefix });
  const { content, confirm, reviewedValue } = valueEditor(new Uint8Array());
  open('New key', { key: '', mod_revision: '0' }, [element('label', {}, 'Key', name), ...content], confirm, () => {
    const value = name.reportValidity() ? reviewedValue() : null;
    return value === null ? null : { request_put: { key: toBase64(ofText(name.value)), value } };
  });
  name.setSelectionRange(prefix.length, prefix.length);
}

/**
 * A button that writes an earlier value again. An existing key keeps its lease, and a deleted one gets its old lease.
 * @param {KeyValue} old
 * @returns {HTMLElement}
 */
export function restoreButton({ key, value, mod_revision, lease }) {
  const [restore, error] = [button('Restore', 'plain'), element('span', { class: 'unwell', role: 'alert' })];
  restore.addEventListener('click', async () => {
    try {
      const { kvs: [current = { key, mod_revision: '0', lease }] = [] } = await ask('kv/range', { key });
      const isLeaseGone = current.lease && !(await ask('lease/timetolive', { ID: current.lease })).grantedTTL;
      const text = `This writes the value of revision ${mod_revision} again.${isLeaseGone ? ' Its lease is gone, so the key will be permanent.' : ''}`;
      const content = [element('p', {}, text), shownDiff(ofBase64(current.value), ofBase64(value))];
      const request_put = { key, value, lease: isLeaseGone ? undefined : current.lease };
      open('Restore', current, content, button('Restore', 'first'), () => ({ request_put }));
      error.textContent = '';
    } catch (failure) {
      error.textContent = ` Read failed: ${/** @type {Error} */ (failure).message}.`;
    }
  });
  return element('span', {}, restore, error);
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
