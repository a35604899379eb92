tenure exec deploy -- ./deploy.sh
