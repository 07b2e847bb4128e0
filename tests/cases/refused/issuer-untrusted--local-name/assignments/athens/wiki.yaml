uses: [sso]
