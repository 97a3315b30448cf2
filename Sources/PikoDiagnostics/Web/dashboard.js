// SPDX-License-Identifier: MIT
// The dashboard of a cluster: which view the URL selects, its updates, the search box and the login.
//
// A view has `sources`, functions that each fetch one value, and `render`, which turns the values that have arrived
// into elements. Each source is polled by itself, so one that waits for a silent node delays no other.

import {ask, askProblems, token} from './cluster.js';
import {agentView, endpointView, tenantView} from './details.js';
import {capital, figure, fill, find, href, make, none} from './elements.js';
import {agentsView, endpointsView, searchView, tenantsView} from './lists.js';
import {certificatesView, overviewView, problemsView} from './overview.js';
import {revocationsView} from './revocations.js';
import {sessionsView} from './sessions.js';

const lists = new Map(Object.entries({
  overview: overviewView, tenants: tenantsView, agents: agentsView, endpoints: endpointsView, sessions: sessionsView,
  problems: problemsView, certificates: certificatesView, revocations: revocationsView,
}));
const details = new Map(Object.entries({tenants: tenantView, agents: agentView, endpoints: endpointView}));

/** The state that the header shows in all views. */
const shared = {hasTenants: false, problemCount: 0};
let current = null;       // the visit of the URL that is shown
let shownPath = null;     // that of the elements on the page
let beforeSearch = '#/';  // where an emptied search box leads

// Views

function route() {
  const [path, query] = location.hash.replace(/^#\/?/, '').split(/\?(.*)/);
  const [name, id] = path.split(/\/(.*)/);
  const parameters = Object.fromEntries(new URLSearchParams(query));
  const place = {path, name: name || 'overview', parameters};
  try {
    if (id) return {...place, view: details.get(name)(decodeURIComponent(id), parameters)};
    return {...place, view: (name === 'search' ? searchView : lists.get(place.name))(parameters)};
  } catch {
    return {...place, name: 'not found', view: {sources: {}, render: () => none('There is no such page.')}};
  }
}

const sharedSources = {
  // Ask until the cluster has tenants. While it has none, this request is cheap.
  hasTenants: async () => shared.hasTenants ||= (await ask('status/tenants', {limit: 0})).found > 0,
  problemCount: async () => shared.problemCount = (await askProblems({limit: 0})).omitted,
};

function visitURL() {
  const visit = current = {...route(), data: {}, errors: new Map(), isDue: false};
  if (visit.name !== 'search') beforeSearch = location.hash || '#/';
  const search = visit.name === 'search' ? visit.parameters.search ?? '' : '';
  if (search !== find('search').value.trim() && (document.activeElement !== find('search') || visit.name !== 'search')) find('search').value = search;
  for (const [name, load] of Object.entries({...sharedSources, ...visit.view.sources})) poll(visit, name, load);
  // The last view stays for a moment, so that the page does not flicker.
  setTimeout(() => show(Object.assign(visit, {isDue: true})), 1000);
}

async function poll(visit, name, load) {
  while (visit === current) {
    const start = performance.now();
    try {
      visit.data[name] = await load();
      visit.errors.delete(name);
    } catch (error) {
      if ([401, 403].includes(error.status)) return visit === current && showLogin(error);
      visit.errors.set(name, error.status ? `The node reports: ${error.message}` : 'The node does not respond. Retrying…');
    }
    show(visit);

    // Poll less often if responses are slow, so that an open page puts little load on a large cluster.
    const pause = Math.min(Math.max(2000, 4 * (performance.now() - start)), 30000);
    await new Promise((wake) => setTimeout(wake, visit.errors.has(name) ? 2000 : pause));
    if (document.hidden) await new Promise((wake) => addEventListener('visibilitychange', wake, {once: true}));
  }
}

const isComplete = ({view, data}) => Object.keys(view.sources).every((name) => name in data);

function show(visit) {
  if (visit !== current || !(visit.isDue || isComplete(visit))) return;
  const [error = ''] = visit.errors.values();
  showNotice(error);
  showHeader(visit);

  // If only the filter has changed, keep the old rows and the focus until the new rows arrive.
  const isNew = shownPath !== visit.path;
  if (!isNew && !isComplete(visit) && !Object.keys(visit.view.sources).some((name) => name in visit.data) && !error) return;
  const content = make('div', {}, visit.view.render({...visit.data, ...shared}));
  if (isNew) find('view').replaceChildren();
  fill(find('view'), [...content.childNodes]);
  find('view').ariaBusy = !isComplete(visit);
  if (isNew && shownPath !== null && document.activeElement !== find('search')) find('view').focus({preventScroll: true});
  if (isNew || visit.parameters.after && !visit.wasShown) scrollTo(0, 0);
  shownPath = visit.path;
  visit.wasShown = true;
  if (visit.opensBest && isComplete(visit)) openBest(visit.parameters.search);
}

/** Opens the result with exactly this name, or else the first. */
function openBest(name) {
  const results = [...find('view').querySelectorAll('td.name a')];
  (results.find((result) => result.firstChild?.data === name) ?? results[0])?.click();
}

function showHeader({name: shown}) {
  const {hasTenants, problemCount} = shared;
  const tabs = [...lists.keys()].filter((name) => name !== 'tenants' || hasTenants).map((name) =>
    make('a', {key: name, href: href(name === 'overview' ? '' : name), ariaCurrent: name === shown ? 'page' : null},
      capital(name), name === 'problems' && problemCount > 0 && [' ', make('b', {}, figure(problemCount))]));
  fill(find('views'), tabs);
  find('search').hidden = false;
  find('login').hidden = true;
  document.title = `${problemCount ? `(${problemCount}) ` : ''}${capital(shown)} · piko dashboard`;
}

function showNotice(text) {
  if (find('notice').textContent !== text) find('notice').textContent = text;
  find('notice').hidden = !text;
}

// The search box

let typing = 0;

function search() {
  clearTimeout(typing);
  const text = find('search').value.trim();
  const target = text ? href('search', {search: text}) : beforeSearch;
  // Typing in the search box adds only one entry to the browser's history.
  history[current?.name === 'search' ? 'replaceState' : 'pushState'](null, '', target);
  visitURL();
}

find('search').oninput = () => {
  clearTimeout(typing);
  typing = setTimeout(search, 200);
};
find('search').onkeydown = ({key, target}) => {
  if (key !== 'Enter' || !target.value.trim()) return;
  search();
  current.opensBest = true;
  target.blur();
};
addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.ctrlKey || event.metaKey || event.target.matches('input') || find('dialog').open) return;
  event.preventDefault();
  find('search').focus();
  find('search').select();
});

// The login

function showLogin(error) {
  current = null;
  shownPath = null;
  find('view').replaceChildren();
  find('views').replaceChildren();
  find('search').hidden = true;
  find('login').hidden = false;
  showNotice(token() && `The ${token().startsWith('login_') ? 'login' : 'token'} is not accepted: ${error.message}`);
  offerLogin();
}

/** Offers single sign-on at the login host, which redirects back here with a code or shows the code. */
async function offerLogin() {
  const {url, verifier, tokens} = await ask('login', {}, {bearer: ''}).catch(() => ({}));
  if (!url) return find('token').focus();
  const comesBack = location.protocol === 'http:' && ['localhost', '127.0.0.1'].includes(location.hostname);
  find('person').hidden = false;
  find('hint').hidden = true;
  find('open').className = '';
  find('needs').textContent = comesBack ? 'Or enter a token' : 'Then paste the code here. You can also enter a token.';
  if (tokens === false) find('needs').textContent = comesBack ? 'Or paste a code' : 'Then paste the code here.';
  find('person').onclick = () => {
    sessionStorage.setItem('verifier', verifier);
    sessionStorage.setItem('view', location.hash);
    if (comesBack) location.assign(`${url}&port=${location.port || 80}&host=${location.hostname}`);
    else open(url, '_blank', 'noopener');
  };
  find('person').focus();
}

/** Logs in with a token, or exchanges a login code for one. */
async function enter(text) {
  const verifier = sessionStorage.getItem('verifier');
  const isCode = verifier && !text.includes('.') && !text.startsWith('login_');
  sessionStorage.setItem('token', isCode ? await ask('login', {}, {bearer: `${verifier}.${text}`}).then(({login}) => login, () => text) : text);
  visitURL();
}

find('login').onsubmit = (event) => {
  event.preventDefault();
  enter(find('token').value.trim());
};
addEventListener('hashchange', visitURL);
addEventListener('refresh', visitURL);

const code = new URLSearchParams(location.search).get('code');
if (code) history.replaceState(null, '', location.pathname + (sessionStorage.getItem('view') ?? ''));
if (code) enter(code); else visitURL();
