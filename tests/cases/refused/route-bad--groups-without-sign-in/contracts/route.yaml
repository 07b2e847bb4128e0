contract: route
asks:
  upstream:     {type: string}
  name:         {type: string, format: hostname, from: operator}
  sign-in:      {type: boolean, default: false, from: operator}
  groups:       {type: array, items: {type: string}, default: [], from: operator}
  public-paths: {type: array, items: {type: string}, default: [], from: operator}
fields:
  url: {type: string, derived: 'https://{name}'}
