// The tab with the users that have a password, and its dialogs. A password is only sent in the body of its change.

const PASSWORD_COMMAND_TITLE = 'The same in a terminal, which asks for the new password'

/** @param {string} label */
function passwordFields(label) {
  const secret = name => input(name, { type: 'password', required: true, autocomplete: 'new-password' })
  return el('div', { class: 'fields', 'data-key': 'passwords' }, field(label, secret('password')), field('Repeat it', secret('repeated')))
}

/** @param {Values} values */
function enteredPassword({ password, repeated }) {
  if (password !== repeated) throw new Error('The two passwords differ.')
  return password
}

/** @type {FormDialog} */
const CREATE_USER_FORM = {
  title: 'New user',
  action: 'Create the user',
  fields: () => [
    field('Name', input('user', { required: true }), 'It logs in with SCRAM or PLAIN, and at this console. It has no rights until it gets rules.'),
    passwordFields('Password'),
    !missingRight('AlterConfigs', 'cluster') && checkField('Super user', 'is_super', 'May do everything, whatever the rules say.'),
  ],
  plan: ({ user, is_super: isSuper }) => (user ? { change: 'create_user', user, is_super: !!isSuper } : null),
  commandTitle: PASSWORD_COMMAND_TITLE,
  command: ({ user, is_super: isSuper }) => commandLine('user create', user || 'NAME', { super: !!isSuper }),
  async run(values) {
    const result = await changeAccess({ change: 'create_user', user: values.user, password: enteredPassword(values), is_super: !!values.is_super })
    return values.is_super ? result : { ...result, next: { why: 'It needs rules to read or write anything.', form: addRulesForm(values.user) } }
  },
}

/** @type {(user: string) => FormDialog} */
const setPasswordForm = user => ({
  title: ['Set the password of ', untrusted(user)],
  action: 'Set the password',
  fields: () => [
    passwordFields('New password'),
    el('p', { class: 'problem warn' },
      isOwn(`User:${user}`) ? 'This is your own user: you must log in again. ' : 'The user\'s sessions of the console end. ',
      withCode('The old password is refused at once, and its connections end. `chronik user rotate` keeps it valid until all clients have the new one.')),
  ],
  commandTitle: PASSWORD_COMMAND_TITLE,
  command: () => commandLine('user create', user),
  run: async values => changeAccess({ change: 'set_password', user, password: enteredPassword(values) }),
})

/** @type {(user: string) => FormDialog} */
const deleteUserForm = user => ({
  title: ['Delete user ', untrusted(user)],
  action: 'Delete the user',
  destroys: user,
  fields: () => el('p', null, 'The user can no longer log in. Its connections, sessions and delegation tokens end, and it is no longer a super user.'),
  plan: () => ({ change: 'delete_user', user }),
  command: () => commandLine('user delete', user),
  run: () => changeAccess({ change: 'delete_user', user }),
})

/** @type {(user: string) => FormDialog} */
const demoteUserForm = user => ({
  title: ['Demote ', untrusted(user)],
  action: 'Demote the user',
  fields: () => el('p', null, 'The user is no longer a super user. It keeps its password and its rules.'),
  plan: () => ({ change: 'demote_user', user }),
  command: () => commandLine('user demote', user),
  run: () => changeAccess({ change: 'demote_user', user }),
})

/** Users of single sign-on are not listed, so the name can be entered. @type {(user?: string) => FormDialog} */
const endSessionsForm = listed => ({
  title: listed ? ['End the sessions of ', untrusted(listed)] : 'End the sessions of a user',
  action: 'End the sessions',
  fields: ({ user = listed }) => [
    !listed && field('User', input('user', { required: true }), 'After single sign-on, the name is like `sso:alice`.'),
    el('p', null, 'The user is logged out of the console on all nodes, and can log in again. Its Kafka clients stay connected.'),
    isOwn(`User:${user}`) && el('p', { class: 'problem warn' }, 'This is your own user: you must log in again.'),
  ],
  command: ({ user = listed }) => commandLine('user logout', user || 'NAME'),
  run: ({ user = listed }) => change({ change: 'end_sessions', user }),
})

/** @type {AccessTab} */
const USERS_TAB = {
  title: 'Users',
  reads: 'Describe',
  changes: 'Alter',
  filter: 'Filter by name',
  actions: missing => [
    !missing && changeButton('End sessions', () => endSessionsForm()),
    changeButton([icon('add'), 'New user'], CREATE_USER_FORM, 'main', missing),
  ],
  matches: ({ user }, text) => user.toLowerCase().includes(text),
  draw: (users, list, mayChange) => {
    const name = it => [untrusted(it.user), it.is_super && [' ', mark('warn', 'super user')], isOwn(`User:${it.user}`) && [' ', mark('none', 'you')],
      it.old_password_until && el('div', { class: 'note' }, `Its old password is valid until ${dateAndMinute(Date.parse(it.old_password_until))}`)]
    const buttons = ({ user, mechanisms, is_super: isSuper }) => {
      /** @type {(text: string, form: (user: string) => FormDialog) => Content} */
      const small = (text, form) => changeButton(text, () => form(user), 'small')
      const hasPassword = mechanisms.length > 0
      return rowButtons(hasPassword && small('Set password', setPasswordForm), small('End sessions', endSessionsForm),
        isSuper && small('Demote', demoteUserForm), hasPassword && small('Delete', deleteUserForm))
    }
    return table('Users with a password', [
      { name: 'User', help: 'Those who log in with a certificate, a token or single sign-on are listed only if they are super users.', value: it => it.user, cell: name },
      { name: 'Mechanisms', wide: true, cell: it => el('span', { class: 'quiet' }, it.mechanisms.map(one => one.mechanism).join(', ') || 'no password') },
      { name: 'Rights', cell: it => el('a', { href: accessAddress('acls', `User:${it.user}`) }, 'Rules') },
      mayChange && { name: unseen('Changes'), cell: buttons },
    ].filter(Boolean), users, { key: it => it.user, none: 'No user has such a name.', titled: true, long: true })
  },
  none: () => empty('No user has a password', 'Create one for each application and each person. Those with a certificate, a token or single sign-on need none.'),
}
