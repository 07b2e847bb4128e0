disposable: {of: shop-staging, expires: '2027-01-08T12:00:00Z'}
