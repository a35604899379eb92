# Many hosts show stderr to the model if a hook exits with 2.
exec tenure exec deploy-staging -n agents --wait 2m --conflict-exit-code 2 -- make deploy
