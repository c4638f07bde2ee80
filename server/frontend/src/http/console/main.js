// The frame of the page: which part is seen, how the member is, and who asks.
//
// The address after the # says what is seen, so links, the browser's history and reloads all work.

import * as doctor from './doctor.js';
import { find } from './element.js';
import * as keys from './keys.js';
import * as leases from './leases.js';
import * as load from './load.js';
import { isLoggedIn, logIn, logOut, session } from './member.js';
import * as overview from './overview.js';
import * as pulse from './pulse.js';
import { hasLeader } from './status.js';
import './watch.js';

const sections = Array.from(document.querySelectorAll('[data-page]'));
/** What a page does when it is opened or left, if it does anything. */
const OPENED = { doctor: doctor.show, keys: keys.show, leases: leases.show, load: load.show };
const LEFT = { leases: leases.hide, load: load.hide };

let page = null;

function go() {
  const [name, address] = location.hash.slice(1).split('?');
  const wanted = sections.some(({ dataset }) => dataset.page === name) ? name : 'overview';
  if (page !== wanted) LEFT[page]?.();
  page = wanted;
  for (const section of sections) section.hidden = section.dataset.page !== page;
  for (const link of document.querySelectorAll('nav a')) {
    if (link.hash === `#${page}`) link.setAttribute('aria-current', 'page');
    else link.removeAttribute('aria-current');
  }
  OPENED[page]?.(new URLSearchParams(address));
}

function showState(told) {
  const state = find('#state');
  const say = (text, isWell) => {
    // Said again, it would be read out again.
    if (state.textContent !== text) state.textContent = text;
    state.className = isWell ? 'well' : 'unwell';
  };
  if (!told) {
    overview.interrupt();
    return say('unreachable; retrying', false);
  }
  overview.show(told);
  // A login needs a quorum. Without one, the dialog would only cover the explanation.
  if (isLogInWanted && hasLeader(told)) askWho();
  if (told.status && told.members) {
    const self = told.members.find(({ ID }) => ID === told.status.header.member_id);
    find('#member-name').textContent = self?.name ?? '';
    document.title = `${self?.name ?? 'member'} – detcd`;
  }
  const isWell = told.health.health === 'true';
  say(isWell ? 'healthy' : told.health.reason, isWell);
}

const dialog = find('#log-in');
const form = dialog.querySelector('form');
const button = find('#log-in-or-out');
/** Whoever said not now is not asked again until the button is pressed. */
let isDeclined = false;
let isLogInWanted = false;

function askWho() {
  isLogInWanted = false;
  if (!dialog.open && !isDeclined) dialog.showModal();
}

session.addEventListener('log-in-wanted', () => {
  button.hidden = false;
  button.textContent = 'Log in';
  isLogInWanted = true;
});
session.addEventListener('logged-in', () => {
  isLogInWanted = false;
  button.hidden = false;
  button.textContent = 'Log out';
  keys.refresh();
  if (page === 'leases') leases.refresh();
  if (page === 'doctor') doctor.show();
});
// What was seen with the token is not to stay on the screen.
session.addEventListener('logged-out', () => location.reload());

form.addEventListener('submit', async (event) => {
  event.preventDefault();
  const { name, password } = form.elements;
  const refusal = form.querySelector('.refusal');
  refusal.textContent = '';
  try {
    await logIn(name.value, password.value);
    dialog.close();
  } catch (error) {
    refusal.textContent = `Login failed: ${error.message}.`;
  }
  password.value = '';
});
form.querySelector('[value=cancel]').addEventListener('click', () => dialog.close());
dialog.addEventListener('close', () => {
  isDeclined = !isLoggedIn();
});
button.addEventListener('click', () => {
  if (isLoggedIn()) return logOut();
  isDeclined = false;
  askWho();
});

// The address is taken: this link only moves the focus.
find('.skip').addEventListener('click', (event) => {
  event.preventDefault();
  find('main').focus();
});
addEventListener('hashchange', go);
go();
pulse.start(showState);
