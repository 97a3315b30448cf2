// SPDX-License-Identifier: MIT
// The list of revocations, and the dialogs that revoke, suspend and restore.

import {ask, askNode, nodeName} from './cluster.js';
import {command, count, find, href, list, make, moment, none, table} from './elements.js';
import {pageSize, pager} from './lists.js';

/** Shows a question or a result in a dialog. The last button only closes the dialog, and has the focus. */
function showDialog(title, texts, ...buttons) {
  const dialog = find('dialog');
  const actions = make('div', {className: 'actions'}, buttons);
  dialog.replaceChildren(make('h2', {id: 'question'}, title), ...texts.map((text) => make('p', {}, text)), actions);
  if (!dialog.open) dialog.showModal();
  actions.lastChild.focus();
}

const closing = (text) => make('button', {onclick: () => find('dialog').close()}, text);
const confirming = (text, onclick) => make('button', {className: 'main', onclick}, text);

export function proposeRevoking(name) {
  showDialog(`Revoke ${name}?`, ['On all nodes, the tunnels and connections with this name are closed, and new ones are refused until you restore it.'],
    confirming('Revoke', () => change('PUT', name)), closing('Cancel'));
}

export function proposeSuspending(id) {
  showDialog(`Suspend ${id}?`, ['On all nodes, its agents and the clients with its tokens are disconnected, and refused until you restore the tenant. Its endpoint names stay reserved.'],
    confirming('Suspend', () => change('PUT', `tenant:${id}`, id)), closing('Cancel'));
}

export function proposeRestoring(name, id) {
  showDialog(`Restore ${id}?`, ['Its tokens work again, and its agents reconnect by themselves.'], confirming('Restore', () => change('DELETE', name, id)), closing('Cancel'));
}

/** Revokes or restores a name, and shows the result. `tenant` is set if the name stands for one. */
async function change(method, name, tenant = '') {
  try {
    const result = await ask(`revoked/${encodeURIComponent(name)}`, {}, {method, accepted: 507});
    const keys = result.revoked && !tenant ? result.keys : [];
    const state = result.revoked ? (tenant ? 'suspended' : 'revoked') : 'restored';
    showDialog(`${tenant || name} is ${state}${result.error ? ', but no node stores that' : ''}.`, remarks({...result, known: result.known || Boolean(tenant)}, keys),
      keys.map((key) => make('button', {onclick: () => proposeRevoking(key)}, `Revoke ${key}, too`)),
      result.changed && make('button', {onclick: () => change(result.revoked ? 'DELETE' : 'PUT', name, tenant)}, 'Undo'), closing('Close'));
  } catch (error) {
    showDialog(error.status ? 'Nothing was changed.' : 'The node did not respond.',
      [error.status ? error.message : 'The list of revocations shows whether the change was made.'], closing('Close'));
  }
  dispatchEvent(new Event('refresh'));
}

/** Notes about the result of a revocation. `piko server revoke` prints the same ones. */
const remarks = ({revoked, known, similar, ended_agents: agents, ended_clients: clients, kept, failure, silent, timed_out: seeds, too_old: old}, keys) => [
  agents + clients > 0 && `Closed: ${[agents && count(agents, 'tunnel'), clients && count(clients, 'connection')].filter(Boolean).join(', ')}.`,
  !known && `This subject has not connected since the servers started: ${similar ? `did you mean ${similar}?` : 'check its spelling.'}`,
  keys.length && `It authenticated with the token ${list(keys)}. If others have that token, revoke it too.`,
  !kept && (revoked || failure) && `This change is lost if all nodes restart: ${failure ?? 'set state_dir'}.`,
  silent.length && `No response from ${list(silent.map(nodeName))}, which gets the change when it is reachable again.`,
  seeds?.length && `${list(seeds)} in cluster.join timed out: a node at that address may lack this change.`,
  old.length && `But ${list(old.map(nodeName))} does not enforce it: its version is too old, or it has no gossip keys.`,
].filter(Boolean);

const unprotected = () => make('div', {className: 'steps'},
  make('p', {}, 'To revoke a lost device or a leaked token here, protect this port. Add this line to the configuration of every node, with a secret of your own:'),
  command('admin: {auth: {hmac_secret_key: SECRET}}'),
  make('p', {}, 'With single sign-on, this line is enough:'), command('admin: {allow: [YOUR-ADDRESS]}'));

/** The form for a name to revoke. Typing in it also filters the list. */
function nameForm(search, mayRevoke) {
  const oninput = ({target}) => location.replace(href('revocations', {search: target.value.trim()}));
  const onsubmit = (event) => {
    event.preventDefault();
    if (mayRevoke) proposeRevoking(find('name').value.trim());
  };
  const label = 'Device, user, token id or tenant:ID';
  return make('form', {id: 'revoke', key: 'form', onsubmit},
    make('input', {id: 'name', defaultValue: search, placeholder: label, ariaLabel: label, required: true, autocomplete: 'off', oninput}),
    mayRevoke && make('button', {}, 'Revoke'));
}

export function revocationsView({search = '', after}) {
  const load = async () => {
    const node = await askNode();
    return {node, revoked: node.orders !== null && await ask('revoked', {search, after, limit: pageSize + 1})};
  };
  return {
    sources: {page: load},
    render({page: {node, revoked} = {}}) {
      const title = make('div', {className: 'title'}, make('h2', {}, 'Revocations'));
      if (!revoked) return [title, node && unprotected()];
      const rows = revoked.slice(0, pageSize);
      const columns = [
        {title: 'Name', className: 'name', cell: ({name}) => name},
        {title: 'Since', cell: ({since}) => moment(since)},
        {title: 'By', className: 'text', cell: ({by}) => by},
        {title: 'Action', className: 'number', cell: ({name}) => node.may_revoke && make('button', {onclick: () => change('DELETE', name)}, 'Restore')},
      ];
      return [
        title, nameForm(search, node.may_revoke),
        rows.length ? table(columns, rows, ({name}) => name) : none(search ? 'No revoked name matches.' : 'Nothing is revoked.'),
        pager('revocations', {search, after}, '', revoked.length > pageSize && rows.at(-1).name),
      ];
    },
  };
}
