images: [quay.io/keycloak/keycloak]
source: 'keycloak.org: server/bootstrap-admin-recovery'
port: 8080
