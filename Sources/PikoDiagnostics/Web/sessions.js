// SPDX-License-Identifier: MIT
// The open TCP sessions of the cluster.

import {askNode, askPage, nodeAddress, nodeName} from './cluster.js';
import {below, bytes, href, link, linkTo, make, mark, none, since, table} from './elements.js';
import {excerpt, heading, pager, query, shown} from './lists.js';
import {proposeRevoking} from './revocations.js';

/** Separates the sessions from the rows that stand for nodes without a list. */
export async function askSessions(parameters) {
  const page = await askPage('status/sessions', parameters);
  return {...page, rows: page.rows.filter((row) => row.since), missing: page.rows.filter((row) => !row.since)};
}

/** An address. A long host name may wrap, but its end stays on one line with the port. */
const address = (text) => text && [text.slice(0, -21), make('span', {className: 'whole'}, text.slice(-21))];

function sessionTable(rows, mayRevoke) {
  const agent = ({agent: name, agent_id: id, tenant_id: tenant}) => id ? link(href('agents', {name, tenant_id: tenant}, id), name) : name;
  const columns = [
    {title: 'Subject', className: 'name', cell: (row) => [row.subject ?? make('span', {className: 'dim'}, 'Anonymous'), below(row.workload_subject), below(address(row.client))]},
    {title: 'Endpoint', className: 'text', cell: (row) => [linkTo('endpoints', row.endpoint_id), below(address(row.target))]},
    {title: 'Agent', className: 'wide text', cell: (row) => [agent(row), below(row.tenant_id && ['Tenant ', linkTo('tenants', row.tenant_id)])]},
    {title: 'Node', className: 'wide', cell: ({node_id: id}) => [id, below(nodeAddress(id))]},
    {title: 'State', className: 'status', cell: (row) => [
      row.interrupted ? mark('warning', 'Interrupted') : mark('online', 'Open'), below('Started ', since(Date.parse(row.since) / 1000), ' ago')]},
    {title: 'From client', className: 'number wide', cell: (row) => bytes(row.received)},
    {title: 'To client', className: 'number wide', cell: (row) => bytes(row.sent)},
    {title: 'Request id', className: 'wide text', cell: (row) => make('code', {className: row.request_id?.length > 20 ? '' : 'whole'}, row.request_id)},
    {title: 'Action', className: 'number', cell: ({subject}) => mayRevoke && subject && make('button', {onclick: () => proposeRevoking(subject)}, 'Revoke')},
  ];
  // Clients choose their request ids, so two rows can have the same.
  const ids = rows.map((row) => row.request_id);
  return table(columns, rows, (row) => ids.indexOf(row.request_id) === rows.indexOf(row) ? row.request_id : `${row.request_id} ${rows.indexOf(row)}`);
}

function missingNodes({missing}) {
  return missing.map(({node_id: text}) => {
    const [, id, reason] = /^(.*) \((.*)\)$/s.exec(text);
    return make('p', {className: 'odd'}, `The sessions of ${nodeName(id)} are missing: ${reason === 'too old' ? 'its version does not list them' : 'it did not respond'}.`);
  });
}

/** The first sessions of a search or of an endpoint, within another view. */
export const sessionExcerpt = (page, parameters, node) => page && excerpt('sessions', parameters, page.found, page.rows, [missingNodes(page), sessionTable(page.rows, node?.may_revoke)]);

export const sessionsView = (parameters) => ({
  sources: {page: () => askSessions(query(parameters)), node: askNode},
  render: ({page, node}) => [
    heading('sessions', parameters),
    page && node && [
      missingNodes(page),
      page.rows.length ? sessionTable(page.rows, node.may_revoke) : none(Object.keys(parameters).length ? 'No open TCP session matches.' : 'No TCP session is open.'),
      pager('sessions', parameters, page.found > 0 && shown(page.rows, page.found, 'TCP session'), page.next),
    ],
  ],
});
