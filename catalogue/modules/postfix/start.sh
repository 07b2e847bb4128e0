#!/bin/bash
# Configure Postfix and run it in the foreground.
set -euo pipefail

# Consumers trust this certificate, so it must stay the same, also after a move to another node. It cannot sign
# other certificates. The smtp contract specifies its subject.
if [ ! -s /data/relay.pem ]; then
    install -m 600 /dev/null /data/relay.new
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout - -days 36500 \
        -subj '/CN=gitmesh mail relay' -addext "subjectAltName=DNS:*.$MESH.internal" \
        -addext basicConstraints=critical,CA:FALSE > /data/relay.new
    sync /data/relay.new
    mv /data/relay.new /data/relay.pem
fi

implicit=no
[[ $TLS != implicit && $TLS:$PORT != auto:465 ]] || implicit=yes
authority=/run/secrets/authority
[ -e $authority ] || authority=/etc/ssl/certs/ca-certificates.crt

install -m 644 /opt/mesh/{main,master}.cf /etc/postfix
postconf "myhostname = ${SENDER#*@}" "relayhost = [$SERVER]:$PORT" "sender_canonical_maps = static:$SENDER" \
    "smtp_tls_wrappermode = $implicit" "smtp_tls_CAfile = $authority"
cat > /etc/postfix/headers << END
/^From:(.*)<[^<>]*>[[:space:]]*$/ REPLACE From:\${1}<$SENDER>
/^From:/ REPLACE From: $SENDER
/^(Sender|Received):/ IGNORE
END
mkdir -p /etc/postfix/sasl /data/queue
cat > /etc/postfix/sasl/smtpd.conf << END
pwcheck_method: auxprop
auxprop_plugin: sasldb
sasldb_path: /data/logins/sasldb
mech_list: PLAIN LOGIN
END

# Another image may use other user and group IDs.
install -d -m 2750 /data/logins
chgrp -R postfix /data/logins
rm -rf /data/queue/{etc,pid,private,public}
find /data/queue -mindepth 1 -exec chown -h postfix {} +
[ ! -d /data/queue/maildrop ] || chgrp postdrop /data/queue/maildrop
postfix check

# The account may have changed, so apply its sender address to queued mail and retry now.
postsuper -r ALL deferred
trap 'postfix stop; exit' TERM
postfix start-fg &
wait $!
