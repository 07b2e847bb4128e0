disposable: {of: shop, expires: '2027-01-08T12:00:00Z'}
