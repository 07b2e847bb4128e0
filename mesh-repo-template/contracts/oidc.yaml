contract: oidc
about: An OpenID Connect client for single sign-on, using the authorization code flow.
tls: true
automatic: true
asks:
  # The application's callback URLs, such as ['${web:url}/oauth2/callback'].
  redirects: {type: array, minItems: 1, items: {type: string}}
fields:
  issuer:            {type: string, format: uri}
  discovery-url:     {type: string, format: uri}
  authorization-url: {type: string, format: uri}
  token-url:         {type: string, format: uri}
  userinfo-url:      {type: string, format: uri}
  jwks-url:          {type: string, format: uri}
  # The scopes to request, separated by spaces. They yield the claims preferred_username, name, email and groups.
  scopes:            {type: string}
  client-id:         {type: string}
  client-secret:     {type: string, secret: true}
  # For providers, which then never receive the secret.
  client-secret-hash: {type: string, secret: true, hashed: {of: client-secret, with: bcrypt}}
# The client ID survives a rotation, because providers attach users' consent and refresh tokens to it.
credential: {secret: client-secret, by: vault, rotation: in-place, check: none}
