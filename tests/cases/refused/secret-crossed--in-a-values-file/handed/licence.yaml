id: ENC[a]
value: ENC[b]
sops: {mac: 'ENC[c]'}
