mesh:
  env.LICENCE: {secret: licence}
