-- Make Gitea's clients match the mesh. Its API cannot set a client's ID or secret.
-- Clients that were created in Gitea have UUIDs as IDs, and are left unchanged.
-- This also runs while Gitea serves.
.timeout 10000
BEGIN IMMEDIATE;

-- Applications identify users by ID, and tokens refer to grants by ID. Counting from the time in milliseconds
-- keeps a restored or recreated database from giving a lost user's accounts to the next new user.
UPDATE sqlite_sequence SET seq = max(seq, strftime('%s') * 1000) WHERE name IN ('user', 'oauth2_grant');

CREATE TEMP TABLE declared AS
SELECT client ->> 'id' AS id, client ->> 'hash' AS hash, client -> 'redirects' AS redirects
FROM (SELECT CAST(data AS TEXT) AS client FROM fsdir('/opt/mesh/clients') WHERE name GLOB '*.json')
UNION ALL
SELECT 'gitmesh-routes', '', json_group_array('https://' || host.value || '/.gitmesh/sign-in/callback')
FROM fsdir('/opt/mesh/routes') AS route, json_each(CAST(route.data AS TEXT), '$.names') AS host
WHERE route.name GLOB '*.json';

DELETE FROM oauth2_application WHERE client_id GLOB 'gitmesh-*' AND client_id NOT IN (SELECT id FROM declared);
DELETE FROM oauth2_grant WHERE application_id NOT IN (SELECT id FROM oauth2_application);
DELETE FROM oauth2_authorization_code WHERE grant_id NOT IN (SELECT id FROM oauth2_grant);

INSERT INTO oauth2_application
    (uid, name, client_id, client_secret, confidential_client, skip_secondary_authorization, redirect_uris)
SELECT 0, id, id, hash, hash != '', TRUE, redirects FROM declared WHERE TRUE
ON CONFLICT (client_id) DO UPDATE SET
    client_secret = excluded.client_secret,
    confidential_client = excluded.confidential_client,
    redirect_uris = excluded.redirect_uris;

-- Each enabled user has a grant for each declared client. Its scope puts the groups into tokens, and keeps an
-- application from managing accounts with an administrator's token. The Caddyfile must request the same scope.
CREATE VIEW IF NOT EXISTS gitmesh_grant AS
SELECT user.id AS user_id, client.id, 'openid profile email groups read:user', strftime('%s')
FROM user, oauth2_application AS client
WHERE user.type = 0 AND user.is_active AND NOT user.prohibit_login AND client.client_id GLOB 'gitmesh-*';

-- An existing grant keeps its ID, so its refresh tokens stay valid.
-- The conflicts name no columns, because Gitea 29 added one to the unique index.
INSERT INTO oauth2_grant (user_id, application_id, scope, created_unix) SELECT * FROM gitmesh_grant WHERE TRUE
ON CONFLICT DO UPDATE SET scope = excluded.scope WHERE scope IS NOT excluded.scope;

-- Gitea replaces the scope with any other that a user approves, also for the tokens that it has already issued.
CREATE TRIGGER IF NOT EXISTS gitmesh_scope_changed AFTER UPDATE OF scope ON oauth2_grant BEGIN
    INSERT INTO oauth2_grant (user_id, application_id, scope, created_unix)
    SELECT * FROM gitmesh_grant WHERE user_id = new.user_id
    ON CONFLICT DO UPDATE SET scope = excluded.scope WHERE scope IS NOT excluded.scope;
END;

CREATE TRIGGER IF NOT EXISTS gitmesh_user_added AFTER INSERT ON user BEGIN
    INSERT OR IGNORE INTO oauth2_grant (user_id, application_id, scope, created_unix)
    SELECT * FROM gitmesh_grant WHERE user_id = new.id;
END;

-- Gitea renews the tokens of a disabled user for as long as the grant exists.
CREATE TRIGGER IF NOT EXISTS gitmesh_user_changed AFTER UPDATE OF is_active, prohibit_login ON user BEGIN
    DELETE FROM oauth2_grant WHERE user_id = new.id AND (new.prohibit_login OR NOT new.is_active);
    INSERT OR IGNORE INTO oauth2_grant (user_id, application_id, scope, created_unix)
    SELECT * FROM gitmesh_grant WHERE user_id = new.id;
END;

COMMIT;
