images: [mcr.microsoft.com/mssql/server]
source: 'microsoft/mssql-docker: linux/preview/examples/mssql-server-linux-non-root'
port: 1433
owner: '10001:0'
